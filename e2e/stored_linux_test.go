package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	membership "github.com/ollamamax/ollamamax/internal/member"
)

// TestTheDataOfAnEarlierReleaseIsReadCompletely starts today's program with the settings and the data directories of
// each release's cluster.
func TestTheDataOfAnEarlierReleaseIsReadCompletely(t *testing.T) {
	testenv.Tier(t, "releases", "ci")
	t.Parallel()
	eachRelease(t, func(t *testing.T, folder string) {
		r := newRoom(t, http.NotFoundHandler())
		facts := r.unpack(folder)
		r.checkState(facts)
		if facts.Engines {
			r.startEngines()
		}
		r.start("studio")
		r.start("tower")
		r.start("mini", "--listen", fmt.Sprint(":", roomPorts["mini"])) // so that it asks for keys
		r.settled(roomNodes...)
		for asked, then := range facts.Shown {
			command, part, _ := strings.Cut(asked, " | ")
			r.hasAgain(command, gjson.ParseBytes(then), func() gjson.Result { return r.shows("studio", command, part) })
		}
		if facts.Key != "" {
			r.at("mini", "nodes --token "+facts.Key)
			if _, err := r.try(roomCommand("mini", "nodes --token "+facts.RevokedKey)...); err == nil {
				t.Error("a revoked key is valid again")
			}
		}
		if facts.Engines {
			r.useEngines()
		}
		r.checkReplicaOwners(filepath.Base(folder) != "56f18c2") // that release did not note which replicas it had made
		r.checkBackup()
		if facts.CreatorKey != "" {
			r.checkOriginalStays("signed", " --token "+facts.CreatorKey)
		}
	})
}

// unpack puts the files of a release into the room.
func (r *room) unpack(folder string) (facts storedFacts) {
	r.t.Helper()
	if err := os.CopyFS(r.dir, os.DirFS(folder)); err != nil {
		r.t.Fatal(err)
	}
	r.must("tar", "-C", "/mnt", "-xzf", "/mnt/data.tar.gz")
	if err := json.Unmarshal([]byte(r.must("cat", "/mnt/found.json")), &facts); err != nil {
		r.t.Fatal(err)
	}
	// Usage is deleted after 400 days. With today's date in the names of its files, this test also works later.
	days, _ := filepath.Glob(filepath.Join(r.dir, "*", "*", "usage-*.json")) // the pattern is well-formed
	for _, day := range days {
		if err := os.Rename(day, filepath.Join(filepath.Dir(day), "usage-"+time.Now().UTC().Format(time.DateOnly)+".json")); err != nil {
			r.t.Fatal(err)
		}
	}
	return facts
}

// checkState reads the agreed state itself, because the tokens have expired since the release stored them.
func (r *room) checkState(facts storedFacts) {
	r.t.Helper()
	r.readState(func(s *cluster.State) {
		for text, want := range map[string]error{facts.Token: nil, facts.RevokedToken: cluster.ErrTokenUnknown} {
			token, err := cluster.ParseToken(text)
			if err == nil {
				err = s.CheckToken(token.ID, token.Hash(), facts.At)
			}
			if !errors.Is(err, want) {
				r.t.Errorf("token %s: %v, want %v", token.ID, err, want)
			}
		}
		if len(s.Barred) != 1 {
			r.t.Errorf("one machine was removed, and these are barred: %v", s.Barred)
		}
		for _, lost := range lacking("", gjson.ParseBytes(facts.Consents), gjson.ParseBytes(consentsIn(r.t, s))) {
			r.t.Errorf("the confirmations of an update: %s", lost)
		}
		if facts.State != nil {
			for _, lost := range lacking("", gjson.ParseBytes(facts.State), gjson.ParseBytes(unprintedIn(r.t, s))) {
				r.t.Errorf("the State: %s", lost)
			}
		}
	})
}

// readState calls read with the State in studio's data directory. The node must not be running.
func (r *room) readState(read func(*cluster.State)) {
	r.t.Helper()
	dir := filepath.Join(r.dir, "studio")
	id, err := membership.Identity(dir)
	if err != nil {
		r.t.Fatal(err)
	}
	onlyLooking := errors.New("change nothing")
	_, err = consensus.Recover(consensus.Config{Dir: filepath.Join(dir, "raft")}, id, func(s *cluster.State) error {
		read(s)
		return onlyLooking
	}, slog.New(slog.DiscardHandler))
	if !errors.Is(err, onlyLooking) {
		r.t.Fatal(err)
	}
}

// hasAgain waits until a value has all that it had in the release.
func (r *room) hasAgain(what string, then gjson.Result, now func() gjson.Result) {
	r.t.Helper()
	var lost []string
	defer func() {
		for _, value := range lost {
			r.t.Errorf("%s: %s", what, value)
		}
	}()
	r.until(what+" is as before", func() bool {
		lost = lacking("", then, now())
		return lost == nil
	})
}

// checkReplicaOwners deletes models through studio. The managed replicas on tower must go, and its originals must stay.
func (r *room) checkReplicaOwners(noted bool) {
	r.t.Helper()
	r.checkOriginalStays("personal", "")

	// Only some releases have stored these.
	for _, model := range []string{"updated", "unsigned", "copied"} {
		if r.holds("tower", model) {
			r.checkOriginalStays(model, "")
		}
	}

	if !noted {
		r.checkOriginalStays("shared", "")
		return
	}
	r.at("studio", "rm shared")
	r.until("the deleted replicas are gone", func() bool { return !r.holds("studio", "shared") && !r.holds("tower", "shared") })
}

// checkBackup restores the release's backup, if it has one.
func (r *room) checkBackup() {
	r.t.Helper()
	backup, err := os.ReadFile(filepath.Join(r.dir, "backup.json"))
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err != nil {
		r.t.Fatal(err)
	}
	restore := func(node, content string) {
		r.at(node, "restore /mnt/backup.json --yes")
		r.hasAgain("the backup", gjson.GetBytes(backup, content), func() gjson.Result {
			r.at(node, "backup /mnt/"+node+".json")
			return gjson.Get(r.must("cat", "/mnt/"+node+".json"), content)
		})
	}
	r.at("studio", "rm pinned") // like shared, it can only come back from the backup
	r.unsetClusterSettings()
	restore("studio", "{models,machines,settings}")
	r.start("gone") // founds a new cluster, because users who were removed do not come back to the same one
	r.settled("gone")
	restore("gone", "people")
}

// unsetClusterSettings removes all values that the cluster keeps, so that only a restore can bring them back.
func (r *room) unsetClusterSettings() {
	r.t.Helper()

	// Removing an alias also removes its value of schedule.think, which is listed after it.
	for _, value := range slices.Backward(gjson.Get(r.at("studio", "config get --json"), "values").Array()) {
		line := "config unset " + value.Get("name").Str
		if node := value.Get("node").Str; node != "" {
			line += " --node " + node
		}
		r.at("studio", line)
	}
}
