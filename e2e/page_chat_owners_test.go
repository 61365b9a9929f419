package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The web UI of previousRelease stores the chats. The node keeps its address, and the browser its profile.
func TestStoredChatsStayWithTheirOwners(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	b, studio := newChatBrowser(t), fakeMember(t, "studio", "story")
	studio.executable = releaseProgram(t, previousRelease)
	form(t, studio)
	b.visit(studio, "before the upgrade", "ACTION=write")

	studio.stop(t)
	studio.executable = ""
	studio.start(t)
	studio.up(t)
	b.visit(studio, "after the upgrade, with a second key")

	b.visitAfterJoinAndRestore(studio)
}

// 0.10.0 had no accounts, and stored chats under the cluster's ID, which a join changes.
func TestTheChatsOfRelease0100StayWithTheirOwners(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	b, studio := newChatBrowser(t), fakeMember(t, "studio", "story")
	folder := filepath.Join(releases, "5489397")
	if err := os.Mkdir(studio.dataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	outputOf(t, "tar", "-C", studio.dataDir, "--no-same-owner", "-xzf", filepath.Join(folder, "chats.tar.gz"))
	form(t, studio)
	b.visit(studio, "after the upgrade, with a second key", "STORED="+string(contentOf(t, filepath.Join(folder, "chats.json"))))

	b.visitAfterJoinAndRestore(studio)
}

// chatBrowser is a browser that keeps its profile between visits.
type chatBrowser struct {
	t       *testing.T
	scripts string
	env     []string
}

func newChatBrowser(t *testing.T) chatBrowser {
	t.Helper()
	env := append(os.Environ(), "BROWSER="+browser(t), "HOME="+homeDir(t), "PROFILE="+t.TempDir())
	return chatBrowser{t: t, scripts: newNPMClients(t).dir, env: env}
}

// visit signs in as the machine's owner and then as ann, with a new API key. Each must find their own chat and no other.
// The variables are for chat-owners.mjs.
func (b chatBrowser) visit(m *member, when string, variables ...string) {
	b.t.Helper()
	key := m.newKeyFor(b.t, "ann")
	link := regexp.MustCompile(`http\S+`).FindString(m.expect(b.t, 0, "omx_once_", "ui"))
	cmd := exec.CommandContext(b.t.Context(), "node", "chat-owners.mjs")
	cmd.Dir = b.scripts
	cmd.Env = slices.Concat(b.env, variables, []string{"LINK=" + link, "KEY=" + key})
	if out, err := cmd.CombinedOutput(); err != nil {
		b.t.Fatalf("%s: %v\n%s", when, err, out)
	}
}

// visitAfterJoinAndRestore has a node join another cluster, where ann comes back from a backup.
func (b chatBrowser) visitAfterJoinAndRestore(m *member) {
	t := b.t
	other := fakeMember(t, "other")
	form(t, other)

	backup := filepath.Join(t.TempDir(), "backup.json")
	m.expect(t, 0, "", "backup", backup)
	m.expect(t, 0, "", "user", "remove", "ann")
	m.stop(t)
	m.start(t, "--join", newToken(t, other))
	m.up(t)
	testCluster{m, other}.settled(t)
	m.expect(t, 0, "users: 1", "restore", backup, "--yes")
	b.visit(m, "after a join and a restore")
}
