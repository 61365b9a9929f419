package home_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

type key struct {
	api.Key
	changed          time.Time
	revoked, inDoubt bool // a refused revocation may still take effect
	rejectedBy       map[*machine]bool
}

// change sends a change to the management API, and reports whether it was accepted.
func (h *home) change(m *machine, method, path string, body, result any) bool {
	promised := h.promisesQuorum(m)
	var err error
	if result == nil {
		_, err = m.API().Do(h.t.Context(), method, path, body)
	} else {
		err = m.API().Call(h.t.Context(), method, path, body, result)
	}
	h.logf("%s %s on %s: %v", method, path, m.Name, err)
	switch {
	case err == nil && 2*len(h.running()) <= len(h.machines):
		h.reached["change: accepted with most nodes off"]++
	case err == nil:
		h.reached["change: accepted"]++
	case promised:
		h.violate("refused change", "%s %s on %s: %v", method, path, m.Name, err)
	default:
		h.reached["change: refused in the first days, a failure or an election"]++
	}
	return err == nil
}

// promisesQuorum reports whether a machine at home must accept a change now.
func (h *home) promisesQuorum(m *machine) bool {
	hasQuorum := h.hasNAS() && h.now >= h.knownFrom() && h.intact() && time.Since(h.leaderLeft) > electionTime
	return hasQuorum || len(h.machines) == 1 || m.handedOver
}

// noteShutdown comes before a clean stop. The other machine of a pair must then accept changes, if both had time to agree.
func (h *home) noteShutdown(leaving *machine) {
	if h.hasNAS() || len(h.atHome()) != 2 {
		return
	}
	for _, m := range h.machines {
		if time.Since(m.started) < electionTime {
			return
		}
	}
	for _, m := range h.machines {
		m.handedOver = m != leaving
	}
}

func (h *home) changeAfterShutdown() {
	for _, m := range h.atHome() {
		request := api.KeyRequest{User: fmt.Sprint("night", h.now)}
		if m.handedOver && h.change(m, http.MethodPost, "/api/v1/keys", request, nil) {
			h.reached["change: accepted after the other one was shut down"]++
		}
		m.handedOver = false
	}
}

// changeKey revokes the newest key, or creates one.
func (h *home) changeKey(m *machine) {
	if len(h.keys) > 0 && h.random.IntN(4) > 0 {
		if k := h.keys[len(h.keys)-1]; !k.revoked && !k.inDoubt {
			h.revoke(m, k)
			return
		}
	}
	k := &key{rejectedBy: map[*machine]bool{}}
	created := h.change(m, http.MethodPost, "/api/v1/keys", api.KeyRequest{User: fmt.Sprint("guest", h.now)}, &k.Key)
	if created {
		k.changed = time.Now()
		h.keys = append(h.keys, k)
	}
}

func (h *home) revoke(m *machine, k *key) {
	k.revoked = h.change(m, http.MethodDelete, "/api/v1/keys/"+k.ID, nil, nil)
	k.inDoubt, k.changed = !k.revoked, time.Now()
	if k.revoked {
		h.reached["key: revoked"]++
	}
}

// checkKey uses a key. A node must know of a change once it has had time to hear from the NAS, and must never forget a revocation.
func (h *home) checkKey(m *machine, k *key) {
	wasThere := m.started.Before(k.changed) && h.repaired.Before(k.changed)
	knows := h.hasNAS() && h.intact() && h.now >= h.knownFrom() && (wasThere || time.Since(m.started) > electionTime)
	r := m.Ask(http.MethodGet, "/api/tags", "", "Authorization", "Bearer "+k.Key.Key)
	switch {
	case k.inDoubt:
	case k.revoked && r.Status == http.StatusUnauthorized:
		k.rejectedBy[m] = k.rejectedBy[m] || knows // otherwise it may not have heard of the key at all
		h.reached["key: rejected after its revocation"]++
	case k.revoked && !keyChangeNotHeard.Applies(!knows && !k.rejectedBy[m]):
		h.violate("revoked key works", "that of %s on %s: status %d", k.User, m.Name, r.Status)
	case !k.revoked && r.Status != http.StatusOK && !keyChangeNotHeard.Applies(!knows):
		h.violate("lost key", "that of %s on %s: %v", k.User, m.Name, r)
	}
}

// checkListedKeys reads the list, because a client that tried all the revoked keys would be rate limited.
func (h *home) checkListedKeys(m *machine) {
	var list api.Keys
	err := m.API().Call(h.t.Context(), http.MethodGet, "/api/v1/keys", nil, &list)
	if err != nil {
		h.t.Fatalf("get the keys of %s: %v", m.Name, err)
	}
	for _, k := range h.keys {
		listed := slices.ContainsFunc(list.Keys, func(other api.Key) bool { return other.ID == k.ID })
		if !k.inDoubt && listed == k.revoked {
			h.violate("lost change", "the key of %s on %s: revoked %v, listed %v", k.User, m.Name, k.revoked, listed)
		}
	}
}

// changeOnBothSides tries a change on every node during a partition.
func (h *home) changeOnBothSides() {
	ctx, cancel := context.WithTimeout(h.t.Context(), hour/2)
	defer cancel()
	running := h.running()
	errs := make([]error, len(running))
	var calls sync.WaitGroup
	for i, m := range running {
		request := api.KeyRequest{User: fmt.Sprint(m.Name, "-", h.now)}
		calls.Go(func() { _, errs[i] = m.API().Do(ctx, http.MethodPost, "/api/v1/keys", request) })
	}
	calls.Wait()
	for i, m := range running {
		if errs[i] != nil {
			h.reached["partition: change refused"]++
			continue
		}
		h.reached["partition: change accepted"]++
		h.accepted[m.cutOff] = m.Name
	}
	if len(h.accepted) == 2 {
		h.violate("split brain", "both %s and %s have accepted changes", h.accepted[false], h.accepted[true])
	}
}
