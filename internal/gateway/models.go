package gateway

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Models manages the cluster's models. On a node that is in no cluster, its methods return cluster.ErrNotMember. Then the
// gateway passes the request to this node's engine.
type Models interface {
	// Valid reports whether a model can be pulled by the name.
	Valid(name string) bool
	// Pull brings a model into the cluster. It reports progress in records of Ollama's form.
	Pull(ctx context.Context, req PullRequest, progress func(record []byte) error) error
	// MadeHere reports that a model was created or copied on this node. before is the model that had that name until then. byOwnClient
	// says that the client sent its request to this node, and not through another one.
	MadeHere(ctx context.Context, before, made cluster.Model, byOwnClient bool) error
	// MadeOn reports that a client of this node created or copied a model on another node.
	MadeOn(ctx context.Context, id cluster.NodeID, made cluster.Model) error
	// KeepBlobs keeps the cluster from removing blobs of this node's engine that a client's create may rely on. Call release when the
	// request has ended.
	KeepBlobs(ctx context.Context) (release func())
	// FetchBase copies a model from another node to this one, so that a model can be created from it here. progress may be nil.
	// Unless it fails, call release when the request has ended, which deletes the copy.
	FetchBase(ctx context.Context, base cluster.Replica, progress func(record []byte) error) (release func(), err error)
	// Delete deletes those replicas of a model that the caller in ctx may delete, and kept names the nodes of the others. The error is
	// cluster.ErrUnknownModel if no node has the model, and cluster.ErrTheirs if all replicas must stay.
	Delete(ctx context.Context, name string) (kept []string, err error)
}

// PullRequest is what a client of /api/pull asks for.
type PullRequest struct {
	Name     string
	Runner   string // asks for a variant; it is mostly empty
	Insecure bool
}

// pull serves /api/pull.
func (g *Gateway) pull(x *exchange) {
	req := g.read(x)
	if req == nil {
		return
	}

	options, err := req.reread().PullOptions()
	hasValidOptions := err == nil
	alias, isAlias := g.aliasToChange(req.Model)
	if isAlias && hasValidOptions {
		model := g.pullableModelOf(cluster.CallerOf(x.ctx), alias)
		if model == "" {
			g.pullNothing(x, req, alias)
			return
		}
		req = req.forModel(model)
	}

	// The engine itself handles a cloud model, and reports invalid options.
	if g.deps.Models == nil || cluster.CloudModel(req.Model) || !hasValidOptions {
		g.forwardToSelf(x, req)
		return
	}
	if !g.deps.Models.Valid(req.Model) {
		g.fail(x, badRequest("invalid model name"))
		return
	}
	g.pullIntoCluster(x, req, PullRequest{Name: req.Model, Runner: options.Runner, Insecure: options.Insecure})
}

// pullIntoCluster has Models pull a model, and sends the client the progress and the result.
func (g *Gateway) pullIntoCluster(x *exchange, req *request, pull PullRequest) {
	to := x.client()
	write := func(record []byte) error {
		if x.status == 0 {
			x.w.Header().Set("Content-Type", "application/x-ndjson")
			x.start(http.StatusOK)
		}
		return to.write(append(record, '\n'), true)
	}

	// Without a stream, only the last record is kept, because it may have a warning.
	progress := write
	var last []byte
	if req.delivery == inOneBody {
		progress = func(record []byte) error {
			last = append(last[:0], record...)
			return nil
		}
	}

	err := g.deps.Models.Pull(x.ctx, pull, progress)
	switch {
	case err != nil:
		g.handlePullError(x, req, err, write)
	case x.r.Context().Err() != nil:
		// The client is gone.
		return
	case req.delivery == inOneBody && gjson.GetBytes(last, "warning").Exists():
		x.respond(http.StatusOK, jsonType, last)
	case req.delivery == inOneBody:
		x.respond(http.StatusOK, jsonType, []byte(`{"status":"success"}`))
	}
}

// handlePullError ends a request for which Models.Pull has failed. write sends the client a record of the progress stream.
func (g *Gateway) handlePullError(x *exchange, req *request, pullErr error, write func(record []byte) error) {
	hasSentStatus := x.status != 0
	clientIsGone := x.r.Context().Err() != nil

	// Unlike the HTTP request's context, x.ctx also ends at the deadline, or when an operator cancels the request.
	// The client is then told that cause instead of the pull's error.
	wasInterrupted := x.ctx.Err() != nil
	reason := pullErr
	if wasInterrupted {
		reason = context.Cause(x.ctx)
		if hasSentStatus && errors.Is(reason, context.DeadlineExceeded) {
			reason = errors.New("the request's deadline passed before the pull finished")
		}
	}

	switch {
	case errors.Is(reason, cluster.ErrNotMember) && !hasSentStatus:
		g.forwardToSelf(x, req)
	case clientIsGone:
		return
	case hasSentStatus:
		// It is too late for an error status, so the error becomes the last record.
		data, _ := json.Marshal(map[string]string{"error": reason.Error()})
		_ = write(data)
		cluster.NoteFailure(x.ctx, http.StatusInternalServerError)
	case wasInterrupted:
		// fail chooses the status for a deadline or a cancellation.
		g.fail(x, reason)
	default:
		g.fail(x, refuse(http.StatusInternalServerError, reason.Error()))
	}
}

// forwardToSelf sends a request to this node's engine. It hides the model from the scheduler, which would choose an engine that has it.
func (g *Gateway) forwardToSelf(x *exchange, req *request) {
	d := req.edit()
	d.Model = ""
	d.Canonical = ""
	g.dispatch(x, d.done())
}

// newModel returns the name of the model that a request creates, "" if it creates none.
func (req *request) newModel() string {
	switch req.route.path {
	case "/api/create":
		return req.fields.Model
	case "/api/copy":
		return req.fields.Destination
	}
	return ""
}

// base returns the name of the model from which a request creates one, or "".
func (req *request) base() string { return cluster.WithoutLocal(req.fields.From) }

// reportMade tells Models about a model that a request has created on a node. before is the node's state before the request.
func (g *Gateway) reportMade(ctx context.Context, req *request, before *cluster.Node) {
	name := req.newModel()
	if name == "" || g.deps.Models == nil || cluster.CloudModel(name) {
		return
	}
	key := cluster.CanonicalModel(name)
	now := g.deps.View().Node(before.ID)
	if now == nil {
		return
	}

	// After a failed request, the model is missing or unchanged.
	previous, _ := before.Model(key)
	made, ok := now.Model(key)
	unchanged := made.Digest == previous.Digest && made.ModifiedAt.Equal(previous.ModifiedAt)
	if !ok || made.Digest == "" || unchanged {
		return
	}

	var err error
	if before.ID == g.deps.View().Self {
		made.Creator = creatorOf(ctx, before.ID)
		byOwnClient := req.origin != fromPeer
		err = g.deps.Models.MadeHere(ctx, previous, made, byOwnClient)
	} else {
		err = g.deps.Models.MadeOn(ctx, before.ID, made)
	}
	if err != nil && !errors.Is(err, cluster.ErrNotMember) {
		// The request still succeeds, because the client has its model.
		g.deps.Log.Warn("cannot replicate a new model; it stays on one node", "model", name, "node", before.Name, "err", err)
	}
}

// whyProtected returns why another node's client must not change a model that users put on this node, "" if the client may.
func whyProtected(own cluster.Target, req *request, client cluster.Creator) string {
	if own.Node.ManualModels && cluster.WritesModels(req.Path) {
		return own.Node.Name + " " + cluster.ManualOnly
	}

	name := req.newModel()
	if path := req.route.path; path == "/api/delete" || path == "/api/pull" {
		name = req.Model
	}
	if held, there := own.Model(cluster.CanonicalModel(name)); name != "" && there && !held.YieldsTo(client) {
		return "the model '" + name + "' was added by a user of this node, so other nodes cannot change it: send the request to this node"
	}
	return ""
}

// keepBlobs calls Models.KeepBlobs if the request is a part of a create.
func (g *Gateway) keepBlobs(x *exchange) (release func()) {
	isPartOfCreate := x.route.path == "/api/create" || x.route.path == "/api/blobs/{digest}"
	if !isPartOfCreate || g.deps.Models == nil {
		return func() {}
	}
	return g.deps.Models.KeepBlobs(x.ctx)
}

// create serves /api/create. Normally this node creates the model, because it has the blobs that the client has uploaded. If the request
// needs no blobs and builds on a model of the cluster, another node with that base model may create it instead.
func (g *Gateway) create(x *exchange) {
	req := g.read(x)
	if req == nil {
		return
	}

	from := req.base()
	if err := g.mustNotBeAlias(from); err != nil {
		g.fail(x, err)
		return
	}
	usesBlobs := req.has(dialect.Files)
	if len(g.deps.View().Replicas(from)) == 0 || usesBlobs {
		g.forwardToSelf(x, req)
		return
	}

	// The base model may have to be fetched first, and a streaming client sees that progress.
	var progress func([]byte) error
	announcing := &announcer{ResponseWriter: x.w}
	if req.delivery != inOneBody {
		x.w = announcing
		progress = announcing.report
	}
	maker, releaseBase, err := g.chooseMaker(x.ctx, from, req.newModel(), progress)
	if err != nil {
		g.fail(x, err)
		return
	}
	defer releaseBase()

	// Naming the engine bypasses the scheduler, which would avoid a node that its owner has reserved.
	req = req.onlyFor(maker)
	if maker.Node.ID == g.deps.View().Self {
		g.forwardToSelf(x, req)
		return
	}

	// The new model does not exist yet, so the request is dispatched under the base model's name. Its body stays as it is.
	announcing.status = "creating the model on " + maker.Node.Name + ", because this node cannot take it"
	forBase := req.edit()
	forBase.Model = from
	forBase.Canonical = cluster.CanonicalModel(from)
	g.dispatch(x, forBase.done())
}
