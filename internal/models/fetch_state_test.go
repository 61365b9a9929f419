package models

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// checkCopy checks that the node's entry and the list of transfers give the copy of m the same state, with a reason that has the text.
func (n *member) checkCopy(state cluster.CopyState, text string) {
	t := n.g.t
	t.Helper()

	reported, _ := n.g.view(n.id).CopyTo(n.id, "m")
	if reported.State != state || !strings.Contains(reported.Reason, text) {
		t.Errorf("the entry has %q with %q, want %q with %q", reported.State, reported.Reason, state, text)
	}

	all, _ := n.AllTransfers(t.Context())
	for _, listed := range all {
		if listed.Node == string(n.id) && listed.State == string(state) && listed.Reason == reported.Reason {
			return
		}
	}
	t.Errorf("got the transfers %+v, want one that agrees with the entry", all)
}

func TestADownloadWithoutProgressSaysWhyWithin30Seconds(t *testing.T) {
	for name, row := range map[string]struct {
		before, after registrytest.Faults
		want          string
	}{
		"a registry that hangs": {registrytest.Faults{StallAfter: 1 << 20, BytesPerSecond: 1 << 18}, registrytest.Faults{Silent: true}, "sends no data"},
		"a registry that fails": {registrytest.Faults{BreakAfter: 1 << 20, BytesPerSecond: 1 << 18}, registrytest.Faults{Status: 502}, "502"},
	} {
		t.Run(name, func(t *testing.T) {
			withDownload(t, random(1, 5<<20), func(t *testing.T, n *member, r *registrytest.Registry, req FetchRequest) {
				r.Set(row.before)
				time.AfterFunc(4*time.Second, func() { r.Set(row.after) })
				var said bytes.Buffer
				ended := make(chan error)
				go func() {
					ended <- n.Fetch(t.Context(), req, func(record []byte) error { said.Write(record); return nil })
				}()

				time.Sleep(30 * time.Second)
				n.checkCopy(cluster.CopyRetrying, row.want)

				r.Set(registrytest.Faults{})
				if err := <-ended; err != nil || !strings.Contains(said.String(), row.want) {
					t.Errorf("got %v after %s, want a download that says %q and then succeeds", err, said.String(), row.want)
				}
			})
		})
	}
}

func TestASlowDownloadIsRunning(t *testing.T) {
	withDownload(t, random(1, 5<<20), func(t *testing.T, n *member, r *registrytest.Registry, req FetchRequest) {
		r.Set(registrytest.Faults{BytesPerSecond: 10_000})
		ctx, leave := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- n.Fetch(ctx, req, nil) }()

		for range 20 {
			time.Sleep(5 * time.Second)
			n.checkCopy(cluster.CopyRunning, "")
		}
		leave()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want a download that goes on until its user leaves", err)
		}
	})
}

func TestACopyWhoseSourceIsGoneNamesIt(t *testing.T) {
	withUploadedBlob(t, func(_ *testing.T, _ *group, a, b *member, _ []string) {
		// The copy's caller stays, as a leader on another node would.
		request := FetchRequest{Name: "m", Digest: b.Transfers()[0].Digest}
		go func() { _ = b.Fetch(b.g.t.Context(), request, nil) }()
		a.stop()

		time.Sleep(25 * time.Second)
		b.checkCopy(cluster.CopyRetrying, "node a has the files, and is offline")
	})
}

func TestAFailedCopyIsReportedWithTheEnginesErrorUntilItSucceeds(t *testing.T) {
	withCopies(t, threeReplicas, func(t *testing.T, g *group, _, b, _ *member) {
		b.readOnly.Store(true)
		b.awaitFailure()
		b.checkCopy(cluster.CopyFailed, "read-only file system")

		b.readOnly.Store(false)
		g.checkHolders("a", "b", "c")
		if left := g.view("a").Copies("m"); len(left) > 0 {
			t.Errorf("got %+v, want no report of a copy that is complete", left)
		}
	})
}

func (n *member) awaitFailure() {
	n.g.t.Helper()
	for range 3000 {
		if len(n.Published().FailedFetches) > 0 {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	n.g.t.Fatal("got no failed copy, want one")
}

func TestARepairWithoutItsRegistrySaysWhy(t *testing.T) {
	weights := random(1, 1<<20)
	withDownload(t, weights, func(t *testing.T, n *member, r *registrytest.Registry, req FetchRequest) {
		req.isForUser = true
		must(t, n.Fetch(t.Context(), req, nil))
		flip(t, filepath.Join(n.folder, "blobs", "sha256-"+manifest.DigestOf(weights)), 1000)
		r.Set(registrytest.Faults{Status: 502})

		ctx, leave := context.WithTimeout(t.Context(), 30*time.Second)
		defer leave()
		var last string
		_, _ = n.Repair(ctx, "m", func(p api.Progress) error { last = p.Status; return nil })

		reported, _ := n.g.view(n.id).CopyTo(n.id, "m")
		if !strings.Contains(last, "502") || reported.State != cluster.CopyRetrying {
			t.Errorf("got the status %q and the state %q, want the registry's error and retrying", last, reported.State)
		}
	})
}
