package control

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Refuse responds to a caller who is unknown or not allowed to do this.
func (c *Control) Refuse(w http.ResponseWriter, _ *http.Request, status int, message, hint string) {
	code := map[int]string{http.StatusUnauthorized: api.CodeNoKey, http.StatusTooManyRequests: api.CodeTooMany}[status]
	c.fail(w, status, &api.Error{Code: cmp.Or(code, api.CodeForbidden), Message: message, Hint: hint})
}

// fail responds with an error.
func (c *Control) fail(w http.ResponseWriter, status int, e *api.Error) {
	reply(w, status, c.errorBody(e))
}

// errorBody returns the body for an error. It names this node as the origin, unless the error names another one.
func (c *Control) errorBody(e *api.Error) api.ErrorBody {
	if self := c.deps.View().SelfNode(); self != nil && e.Origin == "" {
		withOrigin := *e
		withOrigin.Origin = self.Name
		e = &withOrigin
	}
	return api.ErrorBody{Error: e}
}

// failWith responds with an error, which explain turns into a status and a hint.
func (c *Control) failWith(w http.ResponseWriter, r *http.Request, err error) {
	status, e := explainTo(cluster.CallerOf(r.Context()), err)
	c.fail(w, status, e)
}

// explain turns an error into a status and an api.Error with a hint. All routes use it.
func explain(err error) (int, *api.Error) {
	status, e := http.StatusInternalServerError, &api.Error{Code: cluster.ErrorCode(err), Message: err.Error()}
	var own *api.Error
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(t error) bool { return errors.Is(err, t) })
	}
	switch {
	case errors.As(err, &own):
		return statusOf(own.Code), own
	case errors.As(err, new(*http.MaxBytesError)):
		status, e.Code, e.Hint = http.StatusRequestEntityTooLarge, api.CodeBadRequest, fmt.Sprintf("send at most %d bytes", maxBody)
	case errors.Is(err, cluster.ErrNotAlone):
		status, e.Code, e.Hint = http.StatusConflict, api.CodeConflict,
			"leave that cluster with `ollamamax leave`. Then restart this node with --join TOKEN"
	case errors.Is(err, ErrUnknownTransfer):
		status, e.Code, e.Hint = http.StatusNotFound, api.CodeNotFound, "`ollamamax transfers` lists the running transfers"
	case is(cluster.ErrNoQuorum, cluster.ErrNotLeader):
		status, e.Hint = http.StatusServiceUnavailable, "see `ollamamax status`"
	case is(cluster.ErrUncertain):
		status, e.Hint = http.StatusServiceUnavailable, "check whether the change took effect; the request can safely be repeated"
	case is(cluster.ErrUnknownNode):
		status, e.Hint = http.StatusNotFound, "see `ollamamax nodes`"
	case is(cluster.ErrUnknownModel):
		status, e.Hint = http.StatusNotFound, "see `ollamamax models`"
	case is(cluster.ErrUnknownPlan):
		status, e.Hint = http.StatusNotFound, "see `ollamamax plans`"
	case is(cluster.ErrTokenUnknown):
		status, e.Hint = http.StatusNotFound, "`ollamamax token list` lists the tokens; `ollamamax token create` creates one"
	case is(cluster.ErrTokenExpired, cluster.ErrTokenSecret, cluster.ErrTokenDamaged, cluster.ErrTokenUsed):
		status, e.Hint = http.StatusForbidden, "create a new token with `ollamamax token create` on a node of the cluster"
	case errors.Is(err, cluster.ErrHasUsers):
		status, e.Code, e.Hint = http.StatusConflict, api.CodeConflict,
			"`ollamamax user list` shows these users. To join anyway, run `ollamamax user remove NAME` for each"
	case is(cluster.ErrKeyUnknown):
		status, e.Hint = http.StatusNotFound, "`ollamamax key list` shows the API keys and invitations"
	case is(cluster.ErrKeyExpired):
		status, e.Hint = http.StatusForbidden,
			"an admin can create a new one with `ollamamax key create --name NAME` or `ollamamax invite NAME`"
	case is(cluster.ErrTheirs):
		status, e.Hint = http.StatusConflict, "run `ollamamax rm MODEL` on that node"
	case is(cluster.ErrContradiction):
		status, e.Hint = http.StatusConflict, "name more nodes, or ask for fewer replicas; --nodes '' allows all nodes"
	case is(cluster.ErrChanged):
		status, e.Hint = http.StatusConflict,
			"somebody else has changed it in the meantime: fetch it again, then repeat the change with the new version"
	case is(cluster.ErrNotRenamed):
		status, e.Code = http.StatusConflict, api.CodeConflict
	case is(cluster.ErrNotAllowed):
		status = http.StatusForbidden
	case is(cluster.ErrBadCommand):
		status = http.StatusBadRequest
	case is(cluster.ErrLastMember, cluster.ErrBarred, cluster.ErrObserver, cluster.ErrAmbiguousNode,
		cluster.ErrNotMember, cluster.ErrAlreadyFounded, cluster.ErrKeyTaken, cluster.ErrTooLarge):
		status = http.StatusConflict
	}
	if hinted, is := errors.AsType[withHint](err); is {
		e.Hint = hinted.hint
	}
	if e.Code == "" {
		e.Code = api.CodeInternal
	}
	return status, e
}

// withHint is an error for which the usual hint would mislead.
type withHint struct {
	error
	hint string
}

func (e withHint) Unwrap() error { return e.error }

// statusOf returns the HTTP status for the code of an api.Error.
func statusOf(code string) int {
	switch code {
	case api.CodeNotFound:
		return http.StatusNotFound
	case api.CodeForbidden:
		return http.StatusForbidden
	case api.CodeConflict:
		return http.StatusConflict
	case api.CodeInternal:
		return http.StatusInternalServerError
	}
	return http.StatusBadRequest
}
