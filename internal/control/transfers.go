package control

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// ErrUnknownTransfer means that no transfer has this id, or that the transfer has ended.
var ErrUnknownTransfer = errors.New("unknown transfer")

// registerTransfers adds the routes about downloads and copies of models.
func (c *Control) registerTransfers(routes *catalog) {
	routes.add("GET /api/v1/transfers", does("List the running and the failed model transfers").gives(200, api.Transfers{}),
		func(w http.ResponseWriter, r *http.Request) {
			c.show(w, r, http.StatusOK, c.transfers(r))
		})
	routes.add("GET /api/v1/transfers/{id}", does("Get a transfer").gives(200, api.Transfer{}), c.handle(c.getTransfer))
	routes.add("DELETE /api/v1/transfers/{id}", does("Cancel a transfer").gives(204, nil), c.handle(c.cancelTransfer))
	routes.add("POST /api/v1/models/{model}/cancel",
		does("Stop copying or pulling a model").takes(api.Cancel{}).gives(200, api.Cancelled{}), c.handle(c.cancelCopies))
}

func (c *Control) getTransfer(r *http.Request) (int, any, error) {
	id := r.PathValue("id")
	list := c.transfers(r)
	if i := slices.IndexFunc(list.Transfers, func(t api.Transfer) bool { return t.ID == id }); i >= 0 {
		return http.StatusOK, list.Transfers[i], nil
	}

	e := &api.Error{Code: api.CodeNotFound, Message: "no transfer " + id, Hint: "`ollamamax transfers` lists the running transfers"}
	if len(list.Missing) > 0 {
		e.Message += " is known; no response from " + strings.Join(list.Missing, ", ")
	}
	return 0, nil, e
}

// cancelTransfer cancels a transfer. A key that is restricted to some models can cancel only the transfers that it can see.
func (c *Control) cancelTransfer(r *http.Request) (int, any, error) {
	id := r.PathValue("id")
	hasID := func(t api.Transfer) bool { return t.ID == id }
	if cluster.CallerOf(r.Context()).Restricted() && !slices.ContainsFunc(c.transfers(r).Transfers, hasID) {
		return 0, nil, ErrUnknownTransfer
	}
	return http.StatusNoContent, nil, c.deps.CancelTransfer(r.Context(), id)
}

func (c *Control) cancelCopies(r *http.Request) (int, any, error) {
	name, err := c.modelToCancel(r)
	if err != nil {
		return 0, nil, err
	}
	var request api.Cancel
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}

	var only cluster.Member
	if request.Node != "" {
		if only, err = c.deps.State().Member(request.Node); err != nil {
			return 0, nil, err
		}
	}
	done, err := c.deps.CancelCopies(r.Context(), name, only.ID)
	return http.StatusOK, done, err
}

// transfers lists the transfers of all nodes that the caller may see, oldest first.
func (c *Control) transfers(r *http.Request) api.Transfers {
	transfers, missing := c.deps.Transfers(r.Context())

	// Empty lists must appear as [] in the JSON, not as null.
	list := api.Transfers{Transfers: []api.Transfer{}, Missing: append([]string{}, missing...)}
	for _, t := range transfersFor(cluster.CallerOf(r.Context()), transfers) {
		if t.Sources == nil {
			t.Sources = []api.TransferSource{}
		}
		t.Since = t.Since.UTC()
		list.Transfers = append(list.Transfers, t)
	}

	slices.SortFunc(list.Transfers, func(a, b api.Transfer) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.ID, b.ID)) })
	slices.Sort(list.Missing)
	return list
}

// copiesIn describes the copies that the nodes report. withoutFailover are the models that only one node has.
func copiesIn(v *cluster.View, withoutFailover []string) (copies []api.Copy) {
	for _, reported := range v.AllCopies() {
		isRepair := v.Holds(reported.Node.ID, reported.Name, reported.Digest)
		copies = append(copies, api.Copy{
			Model: reported.Name, Node: reported.Node.Name, State: string(reported.State), Text: reported.Describe(),
			ForFailover: slices.Contains(withoutFailover, reported.Name) && !isRepair,
		})
	}
	return copies
}
