package models

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// The routes by which nodes ask each other.
const (
	fetchPath     = "/internal/models/fetch"     // POST a FetchRequest: records of progress, the last one {"ended": a Failure}
	removePath    = "/internal/models/remove"    // POST a removal: deletes the managed replica, if that is allowed
	keepsPath     = "/internal/models/keeps"     // POST a removal: true if the node has that replica and is not removing it
	manifestPath  = "/internal/models/manifest/" // GET, and the digest
	transfersPath = "/internal/models/transfers" // GET; DELETE /id
)

// lastWantedPath is where a node of 0.6.0 asks when a model was last pulled or placed. Later nodes know no such times.
const lastWantedPath = "/internal/models/last-wanted"

const (
	maxRecord   = 64 << 10
	askTimeout  = 30 * time.Second
	loadTimeout = 10 * time.Minute
)

// removal asks a node to remove a replica that the cluster put there.
type removal struct {
	Name   string `json:"name"`
	Digest string `json:"digest"` // "": any
	// Version is the State's version that calls for the removal. The node catches up to it first.
	Version uint64 `json:"version,omitempty"`
	// Explicit says that an operator has named this replica, so it goes even if a user added it. Nodes before 0.4.0 ignore the field.
	Explicit bool `json:"explicit,omitempty"`
}

// RegisterPeers adds the routes of other nodes to a mux. The remote address of their requests is their id.
func (m *Models) RegisterPeers(mux *http.ServeMux) {
	m.supplier.RegisterPeers(mux)
	m.registerWithdrawals(mux)
	mux.HandleFunc("POST "+lastWantedPath, func(w http.ResponseWriter, _ *http.Request) { peercall.Respond(w, struct{}{}, nil) })
	mux.HandleFunc("POST "+discardPath, m.serveDiscard)
	mux.HandleFunc("POST "+fetchPath, func(w http.ResponseWriter, r *http.Request) {
		var req FetchRequest
		if peercall.Read(w, r, peercall.Small, &req) {
			peercall.RespondWithStream(w, func(to func([]byte) error) error { return m.Fetch(r.Context(), req, to) })
		}
	})
	mux.HandleFunc("POST "+removePath, func(w http.ResponseWriter, r *http.Request) {
		var of removal
		if peercall.Read(w, r, peercall.Small, &of) {
			peercall.CatchUp(r.Context(), m.deps.State, of.Version)
			remove := m.Remove
			if of.Explicit {
				remove = m.discardReplica
			}
			peercall.Respond(w, struct{}{}, remove(r.Context(), of.Name, of.Digest))
		}
	})
	mux.HandleFunc("POST "+keepsPath, func(w http.ResponseWriter, r *http.Request) {
		var of removal
		if peercall.Read(w, r, peercall.Small, &of) {
			peercall.Respond(w, m.keeps(r.Context(), of.Name, of.Digest), nil)
		}
	})
	mux.HandleFunc("GET "+manifestPath+"{digest}", func(w http.ResponseWriter, r *http.Request) {
		digest := r.PathValue("digest")
		model, ok := m.stock.Model(digest)
		if models, isOllama := m.deps.EngineModels(); !ok && isOllama && slices.ContainsFunc(models, func(of cluster.Model) bool {
			return of.Digest == digest
		}) {
			m.stock.Look(r.Context()) // it was made just now
			model, ok = m.stock.Model(digest)
		}
		if !ok {
			http.Error(w, "manifest not found on this node", http.StatusNotFound)
			return
		}
		_, _ = w.Write(model.Data) // a peer that is gone asks another
	})
	mux.HandleFunc("POST "+supply.PushPath+"{digest}", func(w http.ResponseWriter, r *http.Request) {
		peercall.Respond(w, struct{}{}, m.push(r.Context(), r.PathValue("digest")))
	})
	mux.HandleFunc("GET "+transfersPath, func(w http.ResponseWriter, r *http.Request) {
		peercall.Respond(w, m.Transfers(), nil)
	})
	mux.HandleFunc("DELETE "+transfersPath+"/{id}", func(w http.ResponseWriter, r *http.Request) {
		req, ok := m.Cancel(r.PathValue("id"))
		if !ok {
			http.Error(w, "no such transfer", http.StatusNotFound)
			return
		}
		peercall.Respond(w, req, nil)
	})
}

func (m *Models) nameOf(id cluster.NodeID) string { return m.deps.Peers.Name(id) }

// FetchOn has a node fetch a model, and passes its progress on.
func (m *Models) FetchOn(ctx context.Context, id cluster.NodeID, req FetchRequest, to func(record []byte) error) error {
	if id == m.deps.Self {
		return m.Fetch(ctx, req, to)
	}
	alive, cancel := peercall.WhileAlive(ctx, m.deps.View, id)
	defer cancel()
	err := m.deps.Peers.Stream(alive, id, fetchPath, req, to)
	if !errors.Is(err, peercall.ErrNoResponse) && ctx.Err() == nil {
		m.deps.RefreshNode(ctx, id)
	}
	return err
}

// RemoveOn has a node remove a replica that the cluster put there. If digest is "", any digest matches.
func (m *Models) RemoveOn(ctx context.Context, id cluster.NodeID, name, digest string) error {
	if id == m.deps.Self {
		return m.Remove(ctx, name, digest)
	}
	return m.askToRemove(ctx, id, removal{Name: name, Digest: digest})
}

func (m *Models) askToRemove(ctx context.Context, id cluster.NodeID, of removal) error {
	of.Version = m.deps.State().Version
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if err := m.deps.Peers.Call(ctx, id, http.MethodPost, removePath, of, &struct{}{}); err != nil {
		return err
	}
	m.deps.RefreshNode(ctx, id)
	return nil
}

// tellEngine sends a request to a node's engine, and discards the response body.
func (m *Models) tellEngine(ctx context.Context, id cluster.NodeID, route string, body any) error {
	if id == m.deps.Self {
		return m.install.Do(ctx, route, body)
	}
	resp, err := m.deps.Peers.Open(ctx, id, http.MethodPost, route, body)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, maxRecord))
	return errors.Join(err, resp.Body.Close())
}

// ManifestOf returns the manifest of a model that the local engine has, or nil.
func (m *Models) ManifestOf(digest string) []byte {
	known, _ := m.stock.Model(digest)
	return known.Data
}

// HasChanged reports whether somebody has replaced or removed a model since the engine listed it.
func (m *Models) HasChanged(held cluster.Model) bool { return m.stock.HasChanged(held) }

func (m *Models) askForManifest(ctx context.Context, id cluster.NodeID, model string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	resp, err := m.deps.Peers.Open(ctx, id, http.MethodGet, manifestPath+model, nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(io.LimitReader(resp.Body, manifest.MaxSize+1))
}
