package node

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/page"
)

// Settings is where a node reads its configuration again.
type Settings struct {
	config.Source
	// Level is that of the node's logger.
	Level *slog.LevelVar
}

// Reload reads the configuration again and puts what has changed into effect. A mistake anywhere changes nothing. Requests that are under way go on.
func (n *Node) Reload() (api.Reloaded, error) {
	if n.settings.File == "" {
		return api.Reloaded{}, &api.Error{Code: api.CodeConflict, Message: "this node was started without a configuration file", Hint: "start it with --config FILE"}
	}
	n.reloading.Lock()
	defer n.reloading.Unlock()
	next, err := n.settings.Reread()
	if err != nil {
		return api.Reloaded{}, &api.Error{Code: api.CodeBadRequest, Message: err.Error(), Hint: "the former settings stay in effect"}
	}
	done := api.Reloaded{Changed: config.Changes(*n.now.Load(), next), Waiting: n.waiting(next)}
	if !slices.Equal(next.Warnings, n.now.Load().Warnings) && len(done.Changed) > 0 {
		for _, warning := range next.Warnings {
			n.log.Warn("check the configuration file", "warning", warning)
		}
	}
	if len(done.Changed) > 0 {
		n.configure(next)
		n.log.Info("read the configuration again", "changed", done.Changed, "wait_for_restart", done.Waiting)
	}
	return done, nil
}

// waiting returns the settings that have changed since the node's start and need a restart.
func (n *Node) waiting(now config.Config) []string {
	return slices.DeleteFunc(config.Changes(n.cfg, now), config.Live)
}

// configure puts settings into effect that Validate has accepted: nothing here can fail.
func (n *Node) configure(next config.Config) {
	n.front.Configure(next.Gateway.Config)
	n.scheduler.Configure(next.Schedule.Config, next.Gateway.Queue)
	n.engines.Configure(next.Engines)
	n.models.Configure(next.Models)
	n.ledger.Configure(next.Access.Limits)
	n.openDoor(next)
	if n.settings.Level != nil {
		_ = n.settings.Level.UnmarshalText([]byte(next.Telemetry.LogLevel)) // Validate has seen it
	}
	n.now.Store(&next)
	n.touch()
}

// openDoor has the API let in the web pages of a configuration.
func (n *Node) openDoor(cfg config.Config) {
	door := access.Door(cfg.API.CORS, n.cfg.LoopbackOnly(), n.memberAPIs, n.guard)
	n.door.Store(&door)
}

func (n *Node) throughDoor(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/" && r.Method == http.MethodGet && strings.Contains(r.Header.Get("Accept"), "text/html") {
		http.Redirect(w, r, page.Root, http.StatusFound) // a browser; programs hear what an Ollama says there
		return
	}
	(*n.door.Load()).ServeHTTP(w, r)
}

// watchSettings reloads the configuration when its file has changed, until ctx ends.
func (n *Node) watchSettings(ctx context.Context) {
	n.settings.Watch(ctx, n.log, n.checkSettings, func() error { _, err := n.Reload(); return err })
}

// showSettings returns the settings that are in effect, without secrets.
func (n *Node) showSettings() (api.Settings, error) {
	now := n.now.Load()
	text, err := yaml.Marshal(now.Masked())
	if err == nil {
		text, err = yaml.YAMLToJSON(text)
	}
	return api.Settings{Config: text, Sources: now.Sources, Waiting: n.waiting(*now)}, err
}
