package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
	"github.com/ollamamax/ollamamax/internal/service"
)

// On Windows, a per-user installation moves Ollama's desktop app with a service.AppMove. The service for all users does not, because the
// administrator who installs it may have another account than the app's user.

const appMoveExplanation = "If OllamaMax takes over port 11434, the programs that use Ollama get the cluster's models.\n" +
	"You will be asked to quit Ollama once. OllamaMax then sets your variable OLLAMA_HOST, and starts Ollama on port 11433.\n" +
	"Every program on this PC can use and change the cluster's models without an API key."

// movesApp reports whether --take-port asks this command to move the app. Otherwise, the user must have moved Ollama.
func (j *job) movesApp(ctx context.Context, s service.Service, cfg config.Config) bool {
	if !j.request.TakePort.IsOn() || !j.canMoveApp(s) {
		return false
	}

	// An exposed port needs firewall rules, which are added before the app would move.
	isNewAddress := j.request.TakePort.Address(cfg.API.TakePort) != cmp.Or(cfg.API.TakePort, netx.UsualOllama)
	if isNewAddress {
		return false
	}
	return j.AppMoveWasInterrupted() || portkeeper.Identify(ctx, j.Network, netx.MovedOllama) != portkeeper.Ollama
}

// canMoveApp reports whether the installation is the user's own, and the user reads its output.
func (j *job) canMoveApp(s service.Service) bool { return s.IsPerUser() && j.request.Screen != Script }

// AppMoveWasInterrupted reports whether this user has a move of the app that install must finish or undo.
func (h Host) AppMoveWasInterrupted() bool { return h.Desktop.Stage() == service.AppMoving }

// hasMovedApp reports whether OllamaMax has moved this user's app, or has begun to, and so will also move it back.
func (h Host) hasMovedApp(ctx context.Context) bool {
	if h.Desktop.Stage() == service.AppUnmoved {
		return false
	}
	// The variables are read even if there is an error.
	state, _ := h.Desktop.Look(ctx)
	return state.OwnsHost()
}

// checkAppCanMove returns an error with the manual steps, unless this command can move the app.
func (h Host) checkAppCanMove(ctx context.Context) error {
	// An interrupted move must be repaired whatever is in its way.
	if h.AppMoveWasInterrupted() {
		return nil
	}

	state, err := h.Desktop.Look(ctx)
	if err == nil {
		err = h.withManualSteps(ctx, state.Obstacle())
	}
	if err != nil {
		return fmt.Errorf("cannot take port 11434, so nothing was changed: %w", err)
	}
	return nil
}

// chooseAppMove is choosePortChange for a per-user installation.
func (j *job) chooseAppMove(ctx context.Context, ask User, s service.Service, cfg config.Config) (portChange, error) {
	withPort := cfg
	withPort.API.TakePort = netx.UsualOllama
	conflict := withPort.Validate()

	if j.movesApp(ctx, s, cfg) {
		if conflict != nil {
			return leavePort, fmt.Errorf("cannot take port 11434, so nothing was changed: %w", conflict)
		}
		return moveApp, nil
	}

	isUndecided := !j.request.TakePort.IsOn() && (cfg.API.TakePort == "" || j.AppMoveWasInterrupted())
	if isUndecided && conflict == nil && j.offerAppMove(ctx, ask) {
		return moveApp, nil
	}
	return leavePort, nil
}

// offerAppMove asks a user who has the app whether to move it. It also asks in spite of an obstacle, so that only those who want the port
// get the manual steps.
func (h Host) offerAppMove(ctx context.Context, ask User) bool {
	if !ask.CanAnswer() {
		return false
	}
	state, err := h.Desktop.Look(ctx)
	hasUnmovedApp := err == nil && state.Program != "" && !state.HasOurHost()
	return hasUnmovedApp && ask.Agrees(ctx, appMoveExplanation, "Take over port 11434?")
}

// withManualSteps adds to a service.AppObstacle how the user can move Ollama. It returns other errors as they are.
func (h Host) withManualSteps(ctx context.Context, err error) error {
	obstacle, isObstacle := errors.AsType[service.AppObstacle](err)
	if !isObstacle {
		return err
	}

	step := h.FindOllamaSetup(ctx).Move
	if obstacle == service.ErrNoApp && step == windowsApp.Move {
		step = ollamaByHand.Move
	}
	return fmt.Errorf("%w.\nYou can move Ollama yourself. %s.\nThen run `ollamamax install --take-port`, "+
		"or `ollamamax install --take-port=0.0.0.0` if other machines use this Ollama", err, step)
}

// moveOllamaApp moves the app if the user wants that, and otherwise repairs a move that was interrupted. It may restart the node.
// A failure is an error only with --take-port, because the installation is complete without the port.
func (in *installation) moveOllamaApp(ctx context.Context) error {
	if in.portAction != moveApp && !in.AppMoveWasInterrupted() {
		return nil
	}

	move := installedNode{job: in.job, service: in.service}.appMove()
	var err error
	if in.portAction == moveApp {
		err = in.withManualSteps(ctx, move.Take(ctx))
	} else {
		err = move.Resume(ctx)
		in.hasRepairedApp = err == nil
	}

	if cfg, loadErr := config.Load(in.service.Config); loadErr == nil {
		in.cfg.API.TakePort = cfg.API.TakePort
	}
	if err == nil {
		return nil
	}

	if in.request.TakePort.IsOn() || ctx.Err() != nil {
		return fmt.Errorf("OllamaMax is installed, but has not taken port 11434: %w", err)
	}
	in.Say("OllamaMax has not taken port 11434: %v.\n\n", err)
	return nil
}

// returnAppsPort moves the app back, if OllamaMax has moved it. It may stop a per-user node, which the caller must start or remove.
func (j *job) returnAppsPort(ctx context.Context, s service.Service) error {
	if j.Desktop.Stage() == service.AppUnmoved {
		return nil
	}

	// The wait comes before the user quits the app, so that Ollama is not down for all that time.
	if err := j.waitUntilIdle(ctx, s); err != nil {
		return err
	}
	move := installedNode{job: j, service: s, mayStop: true}.appMove()
	if err := move.Return(ctx); err != nil {
		return fmt.Errorf("give port 11434 back to Ollama: %w", err)
	}
	return nil
}

// startStoppedNode starts a per-user node that returnAppsPort has stopped, in case the command fails before it does so itself.
func (h Host) startStoppedNode(s service.Service) {
	// A second parent would end by itself, but could outlive an uninstallation that follows at once.
	if s.IsPerUser() && h.Services.Installed(s) && !h.Services.IsActive(s) {
		// The command reports its own error, and `doctor` a node that is not running.
		_ = h.Parent.Start(s.Program)
	}
}

func (n installedNode) appMove() service.AppMove {
	return service.AppMove{Desktop: n.Desktop, Node: n, Out: sayer{n.User}, Attended: n.canMoveApp(n.service)}
}

// installedNode is the service.PortServer of an installation.
type installedNode struct {
	*job
	service service.Service
	mayStop bool // the command restarts or removes the node anyway
}

// ServePort runs while Ollama is stopped, so it tells the user nothing, and does not wait until the node is idle.
func (n installedNode) ServePort(ctx context.Context, on bool) error {
	if on {
		return n.openPort(ctx)
	}

	// An interrupted command may have removed the setting without a restart.
	holder := portkeeper.Identify(ctx, n.Network, netx.UsualOllama)
	needsRestart := HasTakePort(n.service) || holder == portkeeper.Node || holder == portkeeper.StandIn
	if err := n.deleteTakePortLines(n.service); err != nil {
		return err
	}

	// The service for all users is restarted or removed by the command itself.
	if !needsRestart || !n.service.IsPerUser() {
		return nil
	}
	return n.restart(ctx)
}

// openPort sets api.take_port, and returns when a node with that setting responds.
func (n installedNode) openPort(ctx context.Context) error {
	if !HasTakePort(n.service) {
		settings, _, err := serviceSettings(n.service, map[string]string{TakePortSetting: netx.UsualOllama})
		if err == nil {
			err = n.writeSettings(n.service.Config, settings)
		}
		if err == nil {
			err = n.restart(ctx)
		}
		if err != nil {
			return err
		}
	}

	_, _, err := n.ServiceClient(ctx, n.service)
	return err
}

// restart ends the node that has the old setting.
func (n installedNode) restart(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*config.Default().Node.StopTime())
	defer cancel()
	if n.mayStop {
		return n.Parent.Stop(ctx)
	}

	// The command's first announcement may have expired during the wait for the user.
	n.announceRestart(n.findOldService(ctx, n.service).dataDir)
	return n.Parent.Restart(ctx, n.service.Program)
}
