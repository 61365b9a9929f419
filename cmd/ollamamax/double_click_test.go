package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/setup"
)

// typist is a keyboard whose user pastes the next reply, and presses Enter, whenever the program waits for a line.
type typist struct {
	replies []string
	waiting []string // the lines that have arrived
}

func (k *typist) readLine(context.Context) (string, error) {
	if len(k.waiting) == 0 {
		if len(k.replies) == 0 {
			return "", io.EOF
		}
		k.waiting = strings.Split(k.replies[0], "\n")
		k.replies = k.replies[1:]
	}

	line := k.waiting[0]
	k.waiting = k.waiting[1:]
	return line, nil
}

func (k *typist) hasMore() bool            { return len(k.waiting) > 0 }
func (k *typist) discard()                 { k.waiting = nil }
func (k *typist) awaitKey(context.Context) {}

// fakeComputer records what a double click does. Its cluster admits only goodToken.
type fakeComputer struct {
	installState
	goodToken string
	failure   error // of every installation
	done      []string
}

func (c *fakeComputer) inspect(context.Context) installState { return c.installState }

func (c *fakeComputer) install(_ context.Context, join pastedJoin) error {
	action := map[string]string{"": "install", c.goodToken: "join"}[join.token]
	if action == "" {
		c.done = append(c.done, "refused")
		return setup.JoinFailure("windows", &api.Error{Code: cluster.ErrorCode(cluster.ErrTokenExpired)})
	}

	c.done = append(c.done, strings.TrimSpace(action+" "+join.listen))
	c.installState = installState{kind: installedForUs, node: max(c.node, nodeAlone), version: "0.12.0+b"}
	return c.failure
}

func (c *fakeComputer) startNode(context.Context) error {
	c.done = append(c.done, "start")
	c.node = nodeInCluster
	return nil
}

func (c *fakeComputer) openWebUI(context.Context) error {
	c.done = append(c.done, "ui")
	return nil
}

func newTokenText(t *testing.T) string {
	t.Helper()
	addr := "/ip4/192.0.2.1/tcp/11436/p2p/12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN"
	token, _, err := cluster.NewToken(time.Now(), time.Hour, 1, "0123456789abcdef", []string{addr})
	if err != nil {
		t.Fatal(err)
	}
	return token.Text()
}

// wrapped breaks a text into lines, as a terminal does.
func wrapped(text string, width int) (lines string) {
	for len(text) > width {
		lines += text[:width] + "\n"
		text = text[width:]
	}
	return lines + text
}

func TestADoubleClickLeadsFromEveryStateToTheWebUI(t *testing.T) {
	good := newTokenText(t)
	expired := newTokenText(t)
	command, _ := api.JoinCommands(good, &cluster.Node{APIAddr: "192.0.2.1:11435"})
	ours := func(node nodeState, version string) installState {
		return installState{kind: installedForUs, node: node, version: version}
	}
	unfinished := func(node nodeState, version string) installState {
		return installState{kind: installedForUs, node: node, version: version, isUnfinished: true}
	}
	admins := func(node nodeState, version string) installState {
		return installState{kind: installedByAdmin, node: node, version: version}
	}

	const this = "0.12.0+b"
	var cases outputCases
	for _, tc := range []struct {
		name    string
		found   installState
		replies []string
		want    string
	}{
		{"a first node", installState{}, []string{""}, "install, ui"},
		{"a wrapped command", installState{}, []string{"\n" + wrapped(command, 80) + "\n\n"}, "join :11435, ui"},
		{"half a token", installState{}, []string{good[:90], good}, "join, ui"},
		{"a flood", installState{}, []string{strings.Repeat("y\n", 20000), good}, "join, ui"},
		{"an expired token", installState{}, []string{expired, good}, "refused, join, ui"},
		{"giving up the join", installState{}, []string{expired, ""}, "refused, install, ui"},

		{"a second click", ours(nodeInCluster, this), nil, "ui"},
		{"a stopped node", ours(nodeStopped, this), nil, "start, ui"},
		{"a node that stays alone", ours(nodeAlone, this), []string{""}, "ui"},
		{"a node that joins later", ours(nodeAlone, this), []string{good}, "ui, join, ui"},
		{"interrupted before the join", unfinished(nodeStopped, this), []string{good}, "join, ui"},
		{"interrupted after the join", unfinished(nodeInCluster, this), nil, "install, ui"},

		{"an upgrade", ours(nodeInCluster, "0.11.0+z"), []string{"Y"}, "install, ui"},
		{"an upgrade of a prerelease", ours(nodeInCluster, "0.12.0-dev+z"), []string{"yes"}, "install, ui"},
		{"a refused upgrade", unfinished(nodeStopped, "0.11.0"), []string{""}, "start, ui"},
		{"another build", ours(nodeAlone, "0.12.0+a"), []string{"n"}, "ui"},
		{"a damaged program", ours(nodeStopped, ""), []string{"y", ""}, "install, ui"},
		{"a newer version", unfinished(nodeAlone, "0.13.0"), nil, "ui"},

		{"an older service", admins(nodeInCluster, "0.11.0"), nil, "ui"},
		{"a service that is alone", admins(nodeAlone, this), nil, "ui"},
		{"the connect service", installState{kind: installedConnect}, nil, "ui"},
	} {
		var out strings.Builder
		keys := &typist{replies: tc.replies}
		pc := &fakeComputer{installState: tc.found, goodToken: good}
		err := doubleClick{window: &window{keys: keys, out: &out}, pc: pc, version: this}.run(t.Context())

		if got := strings.Join(pc.done, ", "); err != nil || got != tc.want {
			t.Errorf("%s: got %q (%v), want %q", tc.name, got, err, tc.want)
		}
		if len(keys.replies) > 0 {
			t.Errorf("%s: got %d unused replies, want none", tc.name, len(keys.replies))
		}
		cases.add(tc.name, &out)
	}
	cases.want(t, "double-click/states")
}

func TestADoubleClickAsksForNoOtherTokenIfTheInstallationFails(t *testing.T) {
	pc := &fakeComputer{goodToken: newTokenText(t), failure: errors.New("the disk is full")}
	click := doubleClick{window: &window{keys: &typist{replies: []string{pc.goodToken}}, out: io.Discard}, pc: pc}
	if err := click.run(t.Context()); !errors.Is(err, pc.failure) {
		t.Errorf("got %v, want %v", err, pc.failure)
	}
}

func TestAWindowThatClosesAtTheFirstQuestionInstallsNothing(t *testing.T) {
	pc := &fakeComputer{}
	err := doubleClick{window: &window{keys: &typist{}, out: io.Discard}, pc: pc}.run(t.Context())
	if err == nil || len(pc.done) > 0 {
		t.Errorf("got %v and %v, want an error and no action", err, pc.done)
	}
}

func TestAWindowAsksEachQuestionOnlyOnce(t *testing.T) {
	var out strings.Builder
	keys := &typist{waiting: []string{"y"}, replies: []string{"n", "y"}}
	cmd := installCommand()
	cmd.SetContext(context.WithValue(t.Context(), windowKey{}, &window{keys: keys, out: &out}))
	ask := questionsAt(cmd)

	got := []bool{
		ask.agrees(t.Context(), "", "First?"),
		ask.agrees(t.Context(), "", "First?"),
		ask.agrees(t.Context(), "", "Second?"),
	}
	if diff := cmp.Diff([]bool{false, false, true}, got); diff != "" || strings.Count(out.String(), "?") != 2 {
		t.Errorf("want two questions, and these answers (-want +got):\n%s\n%s", diff, &out)
	}
}

func TestOnlyTheTokenAndTheListenAddressAreTakenFromAPaste(t *testing.T) {
	token := newTokenText(t)
	exposed := &cluster.Node{APIAddr: "192.0.2.1:8080"}
	unix, windows := api.JoinCommands(token, exposed)
	var screen strings.Builder
	printJoinCommands(&screen, api.Token{Token: token, Command: unix, WindowsCommand: windows}, exposed)

	listens := map[string]string{
		token:                              "",
		` "` + token + `" `:                "",
		token[:50] + " \t" + token[50:]:    "",
		token + " and more words":          "",
		"omx1-… " + token:                  "",
		token + "; del C:\\ --take-port":   "",
		unix:                               ":8080",
		"PS C:\\> " + windows:              ":8080",
		api.ServeCommand(token, exposed):   ":8080",
		screen.String():                    ":8080",
		"--listen 0.0.0.0 --join " + token: "0.0.0.0",
		token + ` --listen="[::]:11435"`:   "[::]:11435",
	}
	for width := 1; width <= 120; width++ {
		listens[wrapped(unix, width)] = ":8080"
	}
	for text, listen := range listens {
		if got, err := parseJoin(text); err != nil || got != (pastedJoin{token: token, listen: listen}) {
			t.Errorf("%q: got %v (%v), want the token and %q", text, got, err, listen)
		}
	}
}

func TestAWrongPasteIsExplained(t *testing.T) {
	token := newTokenText(t)
	var cases outputCases
	for name, text := range map[string]string{
		"no token":                    "y",
		"an API key":                  cluster.KeyPrefix + "abc",
		"a token of a later release":  "echo omx2-abc | sudo",
		"a token without a character": token[:60] + token[61:],
		"--listen without a value":    token + " --listen",
		"--listen with a command":     token + " --listen $(reboot)",
	} {
		_, err := parseJoin(text)
		if err == nil {
			t.Errorf("%s: got no error, want one", name)
		}
		cases.add(name, err)
	}
	cases.want(t, "double-click/wrong-paste")
}
