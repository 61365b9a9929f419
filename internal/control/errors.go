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
	code := api.CodeForbidden
	switch status {
	case http.StatusUnauthorized:
		code = api.CodeNoKey
	case http.StatusTooManyRequests:
		code = api.CodeTooMany
	}
	c.fail(w, status, &api.Error{Code: code, Message: message, Hint: hint})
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
	if apiErr, ok := errors.AsType[*api.Error](err); ok {
		return statusOf(apiErr.Code), apiErr
	}

	status, code, hint := classifyError(err)
	if hinted, ok := errors.AsType[withHint](err); ok {
		hint = hinted.hint
	}
	return status, &api.Error{Code: cmp.Or(code, api.CodeInternal), Message: err.Error(), Hint: hint}
}

// classifyError returns the HTTP status, the API's error code and the usual hint for an error. The code and the hint may be empty.
func classifyError(err error) (status int, code, hint string) {
	code = cluster.ErrorCode(err)
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(t error) bool { return errors.Is(err, t) })
	}

	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return http.StatusRequestEntityTooLarge, api.CodeBadRequest, fmt.Sprintf("send at most %d bytes", maxBody)
	case is(cluster.ErrNotAlone):
		return http.StatusConflict, api.CodeConflict,
			"leave that cluster with `ollamamax leave`. Then restart this node with --join TOKEN"
	case is(ErrUnknownTransfer):
		return http.StatusNotFound, api.CodeNotFound, "`ollamamax transfers` lists the running transfers"
	case is(cluster.ErrNoQuorum, cluster.ErrNotLeader):
		return http.StatusServiceUnavailable, code, "see `ollamamax status`"
	case is(cluster.ErrUncertain):
		return http.StatusServiceUnavailable, code, "check whether the change took effect; the request can safely be repeated"
	case is(cluster.ErrUnknownNode):
		return http.StatusNotFound, code, "see `ollamamax nodes`"
	case is(cluster.ErrUnknownModel):
		return http.StatusNotFound, code, "see `ollamamax models`"
	case is(cluster.ErrUnknownPlan):
		return http.StatusNotFound, code, "see `ollamamax plans`"
	case is(cluster.ErrTokenUnknown):
		return http.StatusNotFound, code, "`ollamamax token list` lists the tokens; `ollamamax token create` creates one"
	case is(cluster.ErrTokenExpired, cluster.ErrTokenSecret, cluster.ErrTokenDamaged, cluster.ErrTokenUsed):
		return http.StatusForbidden, code, "create a new token with `ollamamax token create` on a node of the cluster"
	case is(cluster.ErrHasUsers):
		return http.StatusConflict, api.CodeConflict,
			"`ollamamax user list` shows these users. To join anyway, run `ollamamax user remove NAME` for each"
	case is(cluster.ErrKeyUnknown):
		return http.StatusNotFound, code, "`ollamamax key list` shows the API keys and invitations"
	case is(cluster.ErrKeyExpired):
		return http.StatusForbidden, code,
			"an admin can create a new one with `ollamamax key create --name NAME`, " +
				"or with `ollamamax invite NAME` if a node is exposed on the network"
	case is(cluster.ErrTheirs):
		// The message already names the node and the command.
		return http.StatusConflict, code, ""
	case is(cluster.ErrContradiction):
		return http.StatusConflict, code, "name more nodes, or ask for fewer replicas; --nodes '' allows all nodes"
	case is(cluster.ErrChanged):
		return http.StatusConflict, code,
			"somebody else has changed it in the meantime: fetch it again, then repeat the change with the new version"
	case is(cluster.ErrNotRenamed, cluster.ErrPortInUse):
		return http.StatusConflict, api.CodeConflict, ""
	case is(cluster.ErrNotAllowed):
		return http.StatusForbidden, code, ""
	case is(cluster.ErrBadCommand):
		return http.StatusBadRequest, code, ""
	case is(cluster.ErrLastMember, cluster.ErrBarred, cluster.ErrObserver, cluster.ErrAmbiguousNode,
		cluster.ErrNotMember, cluster.ErrAlreadyFounded, cluster.ErrKeyTaken, cluster.ErrTooLarge):
		return http.StatusConflict, code, ""
	}
	return http.StatusInternalServerError, code, ""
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
