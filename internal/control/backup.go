package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/control/backup"
)

// registerBackup adds the routes that back up and restore the agreed state.
func (c *Control) registerBackup(routes *catalog) {
	routes.add("POST /api/v1/backup",
		does("Create a backup of the model placements, users and cluster settings").gives(200, api.Backup{}), c.handle(c.backup))
	restores := does("Restore a backup").takes(api.Backup{}).gives(200, api.Restored{}).
		query("dry_run", "boolean", "Only show the changes.").
		query("force", "boolean", "Allow the backup of another cluster in a cluster that is in use.").
		query("plan", "string", "The plan of a dry run. The restore is refused if it would make other changes.")
	routes.add("POST /api/v1/restore", restores, func(w http.ResponseWriter, r *http.Request) { // backup.Read limits the body
		result, err := c.restore(r)
		if errors.Is(err, cluster.ErrChanged) {
			err = &api.Error{Code: api.CodeConflict, Message: err.Error() + ", so nothing was restored", Hint: "restore again"}
		}
		if err != nil {
			c.failWith(w, r, err)
			return
		}
		c.show(w, r, http.StatusOK, result)
	})
}

// backup also works without a quorum, because that is when a backup is needed most.
func (c *Control) backup(r *http.Request) (int, any, error) {
	confirmed := c.deps.CatchUp(r.Context()) == nil
	state := c.deps.State()
	if !state.Founded() {
		return 0, nil, &api.Error{
			Code: api.CodeConflict, Message: "this node has no cluster state",
			Hint: "create the backup on another node, or wait until this one has joined",
		}
	}
	return http.StatusOK, backup.Of(state, c.deps.Now(), confirmed), nil
}

func (c *Control) restore(r *http.Request) (result api.Restored, err error) {
	query := r.URL.Query()
	shown := query["plan"]
	for name := range query {
		if name != "dry_run" && strings.HasPrefix(strings.ToLower(name), "dry") { // a misspelled dry_run must not restore
			return result, badRequest("?"+name+" is not valid", "give ?dry_run=true")
		}
	}
	asked, err := switches(query, "dry_run", "force")
	if err != nil {
		return result, err
	}
	b, err := backup.Read(r.Body)
	if err != nil {
		return result, badRequest("read backup: "+err.Error(), backup.Advice(err))
	}
	c.deps.WakeVoters(r.Context())
	users := cluster.Command{Restore: &cluster.Restore{Users: b.Users}}
	if err := cmp.Or(c.deps.CatchUp(r.Context()), c.deps.Supported(r.Context(), users)); err != nil {
		return result, err
	}
	state := c.deps.State()
	if err := backup.CheckCluster(b, state, c.deps.Now()); err != nil && !asked["force"] {
		return result, err
	}
	view := c.deps.View()
	c.respellSettings(state, b.Settings)
	change, result := backup.Plan(b, state, view, c.inRegistry(r.Context(), backup.Lost(b, state, view)))
	if shown != nil && shown[0] != result.Plan {
		return result, cluster.Explained(cluster.ErrChanged, "the cluster has changed since the plan was shown")
	}
	if err := c.checkRestoredSettings(r.Context(), state, change); err != nil {
		return result, err
	}
	if asked["dry_run"] || len(change.Models)+len(change.Users)+len(change.Settings) == 0 {
		cluster.Note(r.Context(), "compare a backup with the cluster")
		return result, nil
	}
	for _, part := range change.Parts() {
		if err := c.apply(r, cluster.Command{Restore: part}); err != nil {
			return result, err
		}
	}
	cluster.Note(r.Context(),
		fmt.Sprintf("restore a backup (%s)", backup.Counts(len(change.Models), len(change.Users), len(change.Settings))))
	return result, nil
}

// inRegistry returns the canonical names of the models that their registries still have. A registry that responds too slowly counts as
// not having them.
func (c *Control) inRegistry(ctx context.Context, models []cluster.Desired) map[string]bool {
	const within, atOnce = 10 * time.Second, 8
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	var asking errgroup.Group
	asking.SetLimit(atOnce)
	found := make([]bool, len(models))
	for i, w := range models {
		asking.Go(func() error {
			found[i] = c.deps.InRegistry != nil && c.deps.InRegistry(ctx, w) == nil
			return nil
		})
	}
	_ = asking.Wait() // no call returns an error
	names := map[string]bool{}
	for i, w := range models {
		names[cluster.CanonicalModel(w.Name)] = found[i]
	}
	return names
}

// withRestoredRights fills in the rights that a request leaves out, if its user came back from a backup and has no key yet. It then
// also describes the rights; else the text is "".
func (c *Control) withRestoredRights(request api.KeyRequest) (api.KeyRequest, string) {
	p, ok := c.deps.State().Keyless[strings.ToLower(request.User)]
	if !ok {
		return request, ""
	}
	if request.NoInherit {
		p = withoutRestrictions(p)
	}
	models, barred := cluster.SplitBar(p.Models)
	if request.Models == nil && !asksForAdmin(request) {
		request.Models = models
	}
	request.Role = cmp.Or(request.Role, string(p.Role))
	request.NoFallback = request.NoFallback || barred
	if request.Limits == nil {
		request.Limits = p.Limits
	}
	request.Priority = cmp.Or(request.Priority, p.Priority.String())
	p.Role, p.Models, p.Limits = cluster.UserRole(request.Role), cluster.JoinBar(request.Models, request.NoFallback), request.Limits
	p.Priority, _ = cluster.ParsePriority(request.Priority) // newKey reports the error
	return request, backup.Rights(p)
}
