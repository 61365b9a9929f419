// Package settings keeps the configuration of a running node: what is in effect, what waits for a restart, and whether the next start
// would work. Package config reads and checks the file.
package settings

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/goccy/go-yaml"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// File is where a node reads its configuration again.
type File struct {
	config.Source
	// Level is the level of the node's logger, which follows telemetry.log_level. It may be nil.
	Level *slog.LevelVar
}

// Deps is what Settings needs of its node.
type Deps struct {
	Log *slog.Logger
	// Apply puts a valid configuration into effect. It cannot fail.
	Apply func(config.Config)
	// Network is where the next start would listen; nil means netx.System.
	Network netx.Network
	// Addr returns the address that the API listens on.
	Addr func() string
	// Shared returns the values that the cluster keeps for this node.
	Shared func() cluster.Settings
	// OwnerFile is where the values of the machine's owner are stored.
	OwnerFile string
	// Changed is called after Current or NextStartError has changed.
	Changed func()
}

// Settings is the configuration of a running node.
type Settings struct {
	deps    Deps
	file    File
	atStart config.Config

	notified chan struct{} // has a value when the cluster's settings may have changed

	reloading sync.Mutex
	local     config.Config                 // the file and the flags; guarded by reloading
	shared    cluster.Settings              // the values that the cluster stores for this node; guarded by reloading
	owner     map[string]string             // the values that the machine's owner has set, by path; guarded by reloading
	now       atomic.Pointer[config.Config] // all three combined
	mistake   atomic.Pointer[string]        // why the next start would fail, or ""
}

// New returns the settings of a node that starts with cfg.
func New(cfg config.Config, deps Deps) *Settings {
	s := &Settings{deps: deps, local: cfg, notified: make(chan struct{}, 1)}
	s.readOwnerValues()
	s.atStart = cfg.WithOwnerValues(s.owner)
	s.now.Store(&s.atStart)
	s.mistake.Store(new(string))
	return s
}

// Follow names the file to read again. Call it before Run.
func (s *Settings) Follow(f File) { s.file = f }

// File returns what Follow was given.
func (s *Settings) File() File { return s.file }

// Current returns the newest valid configuration. Each change has a new pointer. Callers must not change the value.
func (s *Settings) Current() *config.Config { return s.now.Load() }

// Run reloads the configuration when its file has changed, until ctx ends.
func (s *Settings) Run(ctx context.Context) {
	reload := func() error {
		_, err := s.Reload()
		return err
	}
	s.file.Watch(ctx, s.deps.Log, s.check, reload)
}

// Reload reads the configuration again and puts what has changed into effect. A mistake anywhere changes nothing. Running requests go on.
func (s *Settings) Reload() (api.Reloaded, error) {
	if s.file.File == "" {
		return api.Reloaded{}, &api.Error{
			Code:    api.CodeConflict,
			Message: "this node was started without a configuration file",
			Hint:    "start it with --config FILE",
		}
	}

	s.reloading.Lock()
	defer s.reloading.Unlock()
	next, err := s.file.Reread()
	if err != nil {
		return api.Reloaded{}, &api.Error{Code: api.CodeBadRequest, Message: err.Error(), Hint: "the previous settings stay in effect"}
	}

	s.local = next
	return s.update("reloaded the configuration"), nil
}

// update puts the local, the owner's and the shared values into effect, and logs a change. The caller holds s.reloading.
func (s *Settings) update(message string) api.Reloaded {
	next := s.local.WithOwnerValues(s.owner).WithShared(s.shared)
	done := api.Reloaded{Changed: config.Changes(*s.Current(), next), Waiting: s.pendingRestart(next)}
	if len(done.Changed) == 0 {
		// The same values may now come from other sources, which Show must report.
		if !maps.Equal(next.Sources, s.Current().Sources) || !maps.Equal(next.Ignored, s.Current().Ignored) {
			s.now.Store(&next)
		}
		return done
	}

	if !slices.Equal(next.Warnings, s.Current().Warnings) {
		for _, warning := range next.Warnings {
			s.deps.Log.Warn("check the configuration file", "warning", warning)
		}
	}

	s.deps.Apply(next)
	if s.file.Level != nil {
		// Validate has already accepted the level.
		_ = s.file.Level.UnmarshalText([]byte(next.Telemetry.LogLevel))
	}

	s.now.Store(&next)
	s.deps.Changed()
	s.deps.Log.Info(message, "changed", done.Changed, "wait_for_restart", done.Waiting)
	return done
}

// Show returns the settings that are in effect, without secrets.
func (s *Settings) Show() (api.Settings, error) {
	s.Sync()
	now := s.Current()

	text, err := yaml.Marshal(now.Masked())
	if err == nil {
		text, err = yaml.YAMLToJSON(text)
	}
	return api.Settings{Config: text, Sources: now.Sources, Ignored: now.Ignored, Waiting: s.pendingRestart(*now), File: s.file.File}, err
}

// pendingRestart returns the settings that have changed since the node's start and need a restart.
func (s *Settings) pendingRestart(now config.Config) []string {
	return slices.DeleteFunc(config.Changes(s.atStart, now), config.IsReloadable)
}
