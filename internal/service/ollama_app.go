package service

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	appQuitTimeout  = 5 * time.Minute  // for the user to find the tray icon
	appBindTimeout  = 10 * time.Second // the app starts its server after a second
	appStartTimeout = 2 * time.Minute  // Ollama responds only after it has looked for GPUs
	appPollInterval = 500 * time.Millisecond
)

const moveBackPurpose = "To move Ollama back to port 11434"

var errAppStillRuns = errors.New("the Ollama app is still running")

// Desktop is the part of a user's Windows session that an AppMove reads and changes.
type Desktop interface {
	Look(context.Context) (AppState, error)
	Record(AppStage) error
	// SetHost sets the user's OLLAMA_HOST for all programs that start from now on. "" deletes it.
	SetHost(value string) error
	// StartApp starts the app in the background, with the environment that it would get at login.
	StartApp(program string) error
}

// PortServer is the node that serves port 11434 in Ollama's place.
type PortServer interface {
	// ServePort turns api.take_port on or off, now and after each login.
	ServePort(ctx context.Context, on bool) error
}

// AppMove moves Ollama's desktop app for Windows to port 11433, and back. It ends no process of Ollama's: the user quits the app.
//
// The program may be ended between any two steps, so their order keeps one rule: while OLLAMA_HOST is set, so is api.take_port. That
// setting alone does no harm, because the node leaves port 11434 to an Ollama that has not moved. Either way, clients work after the next
// login, and Resume repairs the rest before that.
//
// Nothing is written to Out between the app's end and its next start, because the classic console blocks a write while text is selected.
type AppMove struct {
	Desktop Desktop
	Node    PortServer
	Out     io.Writer
	// Attended says that the user reads Out, and can be asked to quit the app.
	Attended bool
}

// Take moves the app, and has the node serve port 11434. If that fails, it puts everything back.
func (m AppMove) Take(ctx context.Context) error {
	state, err := m.Desktop.Look(ctx)
	if err != nil {
		return err
	}
	if obstacle := state.Obstacle(); obstacle != nil {
		return errors.Join(obstacle, m.Resume(ctx))
	}
	return m.take(ctx, state.Program)
}

// Resume ends a move that was interrupted: forwards if OLLAMA_HOST is set, and otherwise backwards.
func (m AppMove) Resume(ctx context.Context) error {
	state, err := m.Desktop.Look(ctx)
	if err != nil || state.Stage != AppMoving {
		return err
	}

	fmt.Fprintln(m.Out, "An earlier change of Ollama's port was interrupted, and is being repaired.")

	// A running app has started with the variable, so going back would leave port 11434 unserved until the user quits it. One look is no
	// reason for that: a node that is opening the port does not respond yet, and looks like another program.
	if state.HasOurHost() && (state.IsRunning || state.Obstacle() == nil) {
		return m.take(ctx, state.Program)
	}
	return m.Return(ctx)
}

func (m AppMove) take(ctx context.Context, program string) error {
	if err := m.Desktop.Record(AppMoving); err != nil {
		return err
	}

	// Only its server shows on which port a running app is.
	state, err := m.await(ctx, appBindTimeout, func(s AppState) bool { return !s.IsRunning || s.hasServer() })

	// While the app runs on port 11434, the variable would send the ollama command to a port where nothing listens.
	if err == nil && state.IsRunning && state.Moved == HeldByNobody {
		err = m.awaitQuit(ctx, "To move Ollama to port 11433")
	}
	if ctx.Err() != nil {
		return errors.New("interrupted: if you have quit Ollama, open it again from the Start menu")
	}

	// Ollama is not running now, so an interrupt must not stop the few steps that start it again.
	if err == nil {
		err = m.startMoved(context.WithoutCancel(ctx), program)
	}
	if err == nil {
		return m.Desktop.Record(AppMoved)
	}

	// The caller reports the error. It is told earlier only to a user who has to quit the app a second time.
	purpose := fmt.Sprintf("Ollama cannot move, so everything is put back: %v.\n%s", err, moveBackPurpose)
	return errors.Join(err, m.giveBack(ctx, program, purpose))
}

// startMoved has the node serve port 11434, starts the app on port 11433, and waits until both respond.
func (m AppMove) startMoved(ctx context.Context, program string) error {
	if err := m.Node.ServePort(ctx, true); err != nil {
		return err
	}
	if err := m.Desktop.SetHost(AppHost); err != nil {
		return err
	}
	if err := m.Desktop.StartApp(program); err != nil {
		return err
	}
	fmt.Fprintln(m.Out, "Ollama is starting on port 11433...")

	hasMoved := func(s AppState) bool { return s.Moved == HeldByOllama && s.Usual == HeldByNode }
	state, err := m.await(ctx, appStartTimeout, func(s AppState) bool { return hasMoved(s) || s.Usual == HeldByExposedOllama })
	switch {
	case err != nil || hasMoved(state):
		return err
	case state.Usual == HeldByExposedOllama:
		return errors.New(`"Expose Ollama to the network" is on in its settings, which keeps it on port 11434`)
	case state.Moved != HeldByOllama:
		return errors.New(`it has not come up on port 11433; its log is %LOCALAPPDATA%\Ollama\server.log`)
	}
	return errors.New("the node has not opened port 11434; `ollamamax logs` shows why")
}

// Return undoes Take. It leaves an OLLAMA_HOST that the user has set or changed. If the user does not quit the app, Ollama has port 11434
// again from the next login, and Return says so.
func (m AppMove) Return(ctx context.Context) error { return m.giveBack(ctx, "", moveBackPurpose) }

// giveBack is Return. program is the path of an app that was running earlier, or "". purpose is that of awaitQuit.
func (m AppMove) giveBack(ctx context.Context, program, purpose string) error {
	state, err := m.Desktop.Look(ctx)
	if err != nil || state.Stage == AppUnmoved {
		return err
	}
	if !state.OwnsHost() {
		fmt.Fprintln(m.Out, "You have changed OLLAMA_HOST since OllamaMax set it, so it keeps your value.")
		return m.Desktop.Record(AppUnmoved)
	}
	if program == "" {
		program = state.Program
	}

	// The variable goes first, so that the next login repairs whatever is left undone.
	if state.Stage != AppMoving {
		err = m.Desktop.Record(AppMoving)
	}
	if err == nil && state.UserHost != "" {
		err = m.Desktop.SetHost("")
	}
	if err != nil {
		return err
	}

	if err := m.restartUnmoved(ctx, state, program, purpose); err != nil {
		return err
	}
	if state.Stage == AppMoved {
		fmt.Fprintln(m.Out, "OLLAMA_HOST is deleted. Reopen your terminals, "+
			"and run `ollama launch` again for the programs that you have set up with it.")
	}
	return m.Desktop.Record(AppUnmoved)
}

// restartUnmoved frees port 11434, and starts the app there unless the user had quit it before any move.
func (m AppMove) restartUnmoved(ctx context.Context, before AppState, program, purpose string) error {
	// An exposed Ollama is on port 11434 too, but its chat window may still connect to the old OLLAMA_HOST.
	isBack := before.Usual == HeldByOllama || before.Usual == HeldByStartingOllama
	var quitErr error
	if before.IsRunning && !isBack {
		quitErr = m.awaitQuit(ctx, purpose)
	}
	if ctx.Err() != nil {
		return errors.New("interrupted: repeat this command to finish moving Ollama back to port 11434")
	}

	// An app that finds its port in use ends the user's other Ollama servers, so the node lets go of it first.
	ctx = context.WithoutCancel(ctx)
	nodeErr := m.Node.ServePort(ctx, false)

	isWanted := before.IsRunning || before.Stage == AppMoving
	if quitErr != nil {
		fmt.Fprintln(m.Out, "One step is left: quit the Ollama app, and open it again from the Start menu. "+
			"Until then, or until your next login, its clients may not reach it.")
	} else if isWanted && !isBack && program != "" {
		m.startUnmoved(ctx, program)
	}
	return nodeErr
}

// startUnmoved starts the app on port 11434. It only reports a failure, because nothing of the move is left that could be the cause.
func (m AppMove) startUnmoved(ctx context.Context, program string) {
	responds := func(s AppState) bool { return s.Usual == HeldByOllama || s.Usual == HeldByExposedOllama }

	state, err := m.Desktop.Look(ctx)
	if err == nil && state.Usual == HeldByNobody && m.Desktop.StartApp(program) == nil {
		fmt.Fprintln(m.Out, "Ollama is starting on port 11434...")
		state, _ = m.await(ctx, appStartTimeout, responds)
	}

	if responds(state) {
		fmt.Fprintln(m.Out, "Port 11434 belongs to Ollama again.")
	} else {
		fmt.Fprintln(m.Out, "Ollama does not respond on port 11434 yet. If it is not running, open it from the Start menu.")
	}
}

// awaitQuit asks the user to quit the app, and returns when it has ended. purpose begins the sentence.
func (m AppMove) awaitQuit(ctx context.Context, purpose string) error {
	if !m.Attended {
		return errAppStillRuns
	}

	fmt.Fprintf(m.Out, "\n%s, click its tray icon near the clock, and choose Quit Ollama.\n"+
		"The icon may be hidden under the ^ arrow. OllamaMax then starts Ollama again.\n"+
		"Waiting up to %.0f minutes for Ollama to quit...\n", purpose, appQuitTimeout.Minutes())
	state, err := m.await(ctx, appQuitTimeout, func(s AppState) bool { return !s.IsRunning })
	if err != nil {
		return err
	}
	if state.IsRunning {
		return errAppStillRuns
	}
	return nil
}

// await returns the first state that is wanted, or the last one when the time is up.
func (m AppMove) await(ctx context.Context, limit time.Duration, isWanted func(AppState) bool) (AppState, error) {
	deadline := time.Now().Add(limit)
	for {
		state, err := m.Desktop.Look(ctx)
		if err == nil && isWanted(state) {
			return state, nil
		}

		// A failed look is tried again, because the system's tables change while they are read.
		if time.Now().After(deadline) {
			return state, err
		}
		if !periodic.Sleep(ctx, appPollInterval) {
			return state, ctx.Err()
		}
	}
}
