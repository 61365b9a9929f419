package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/datadir"
)

func topCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Watch nodes, faults, requests and models live",
		Long: "Shows the nodes, faults, requests and models of the cluster, and refreshes them every second.\n" +
			"Up and down select a node: d drains it, and u undrains it. Both need the operator role.\n" +
			"Tab shows the faults, requests or models in full. The arrow keys scroll, and q quits.\n" +
			"Without a terminal, it prints everything once.",
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := f.client(cmd.Context())
			if err != nil {
				return err
			}

			givenKey := pastedKey(cmp.Or(f.token, os.Getenv("OLLAMAMAX_TOKEN")))
			runDir := thisService().RunDir
			t := &top{
				ctx:     cmd.Context(),
				address: f.api,
				client:  c,
				key:     func() string { return cmp.Or(givenKey, datadir.LocalSecret(f.api, runDir)) },
			}
			return runTop(cmd, t)
		},
	}

	f.add(cmd)
	return cmd
}

// runTop shows the live screen. Without a terminal, it prints all sections once.
func runTop(cmd *cobra.Command, t *top) error {
	// The first request runs before the screen opens, so that a wrong address or key ends the command.
	fetchStatus := t.pollStatus()
	t.Update(fetchStatus())
	if t.status.err != nil {
		return t.status.err
	}

	in := cmd.InOrStdin()
	out := cmd.OutOrStdout()
	if !isTerminal(in) || !isTerminal(out) || os.Getenv("TERM") == "dumb" {
		for _, fetch := range t.pollLists() {
			t.Update(fetch())
		}
		_, err := fmt.Fprintln(out, t.plainText())
		return cmp.Or(err, t.faults.err, t.requests.err, t.models.err)
	}

	// Signals are handled by main, which cancels the context.
	program := tea.NewProgram(t, tea.WithInput(in), tea.WithOutput(out), tea.WithFPS(20), tea.WithoutSignalHandler())
	stop := context.AfterFunc(t.ctx, program.Quit)
	defer stop()
	_, err := program.Run()
	return err
}

const (
	topPollInterval = time.Second
	staleAfter      = 5 * time.Second // age from which the screen marks its data as stale

	// overviewPage shows all sections. Any other page shows only the section with its index.
	overviewPage = 0
)

// top is the state of `ollamamax top`, as a Bubble Tea model. Requests run in the background as a tea.Cmd, and their results come back as
// messages, so that only Update changes the state. top_screen.go draws it.
type top struct {
	ctx     context.Context
	address string
	client  *api.Client
	key     func() string // called for each request, because a node on this machine has a new secret after each start

	status   polled[api.Status]
	faults   polled[api.Faults]
	requests polled[api.Requests]
	models   polled[api.Models]

	width, height    int
	page             int            // overviewPage, or the index of a section
	scrollY, scrollX int            // how far the page is scrolled
	selected         cluster.NodeID // the selected node; not a row number, because nodes come and go
	pendingDrain     *cluster.Node  // the node that pressing y would drain
	notice           string         // the message about the last key press
}

// polled is the last response of one route. Each route is polled separately, because some wait for nodes that hang.
type polled[T any] struct {
	value      T
	receivedAt time.Time // when value arrived; zero until the first response
	previous   T         // the value of the previous poll
	previousAt time.Time
	inFlight   bool
	err        error // of the last request
}

// The messages that top sends to itself.
type (
	topTick   struct{} // starts the next polls
	topChange func()   // stores a response in the state when Update calls it
)

// poll returns a command that refreshes the value, or nil while the previous request is still running.
func (p *polled[T]) poll(t *top, path string) tea.Cmd {
	if p.inFlight {
		return nil
	}
	p.inFlight = true

	return func() tea.Msg {
		var value T
		body, err := t.client.WithToken(t.key()).Do(t.ctx, http.MethodGet, path, nil)
		if err == nil {
			if err = json.Unmarshal(body, &value); err != nil {
				err = fmt.Errorf("read response of %s: %w: is it an OllamaMax node?", t.address, err)
			}
		}

		return topChange(func() {
			p.inFlight = false
			p.err = err
			if err != nil {
				return
			}
			p.previous = p.value
			p.previousAt = p.receivedAt
			p.value = value
			p.receivedAt = time.Now()
		})
	}
}

func (t *top) pollStatus() tea.Cmd { return t.status.poll(t, "/api/v1/cluster/status") }

// pollLists returns the commands that refresh the faults, requests and models. There are none while the status cannot be read.
func (t *top) pollLists() []tea.Cmd {
	if t.status.err != nil {
		return nil
	}
	return []tea.Cmd{
		t.faults.poll(t, "/api/v1/faults"),
		t.requests.poll(t, "/api/v1/requests?all=true"),
		t.models.poll(t, "/api/v1/models"),
	}
}

func (t *top) Init() tea.Cmd { return func() tea.Msg { return topTick{} } }

func (t *top) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	switch msg := msg.(type) {
	case topTick:
		nextTick := tea.Tick(topPollInterval, func(time.Time) tea.Msg { return topTick{} })
		commands := append(t.pollLists(), t.pollStatus(), nextTick)
		return t, tea.Batch(commands...)
	case topChange:
		msg()
		// The selected node may be gone, or the page shorter. Moving by 0 brings the position back into range.
		t.move(0)
	case tea.WindowSizeMsg:
		t.width = msg.Width
		t.height = msg.Height
		t.move(0)
	case tea.KeyPressMsg:
		return t, t.press(msg.String())
	}
	return t, nil
}

// press handles a key press.
func (t *top) press(key string) tea.Cmd {
	const scrollColumns = 20

	// Any key dismisses the notice and a pending confirmation.
	toDrain := t.pendingDrain
	t.pendingDrain = nil
	t.notice = ""

	switch key {
	case "q", "ctrl+c":
		return tea.Quit
	case "ctrl+z":
		return tea.Suspend
	case "tab":
		t.showPage((t.page + 1) % len(t.sections()))
	case "esc":
		t.showPage(overviewPage)
	case "up", "k":
		t.move(-1)
	case "down", "j":
		t.move(1)
	case "pgup":
		t.move(-t.height / 2)
	case "pgdown":
		t.move(t.height / 2)
	case "left", "h":
		t.scrollX = max(0, t.scrollX-scrollColumns)
	case "right", "l":
		hiddenColumns := t.widest() - t.width
		t.scrollX = max(0, min(t.scrollX+scrollColumns, hiddenColumns))
	case "d", "u":
		if t.page != overviewPage || t.cursor() < 0 {
			return nil
		}
		n := t.status.value.Nodes[t.cursor()]
		if key == "u" {
			return t.drainOrUndrain(n, "undrain")
		}
		t.pendingDrain = n
		t.notice = "Drain " + n.Name + "? (y/n) It will get no new requests; running ones finish or move."
	case "y":
		if toDrain != nil {
			return t.drainOrUndrain(toDrain, "drain")
		}
	}
	return nil
}

// showPage switches to the top left corner of a page.
func (t *top) showPage(page int) {
	t.page = page
	t.scrollY = 0
	t.scrollX = 0
}

// cursor returns the row of the selected node, or -1.
func (t *top) cursor() int {
	return slices.IndexFunc(t.status.value.Nodes, func(n *cluster.Node) bool { return n.ID == t.selected })
}

// move selects another node in the overview, or scrolls on the other pages.
func (t *top) move(rows int) {
	if t.page != overviewPage {
		lastRow := len(t.sections()[t.page].rows) - 1
		t.scrollY = max(0, min(t.scrollY+rows, lastRow))
		return
	}

	if nodes := t.status.value.Nodes; len(nodes) > 0 {
		row := max(0, min(t.cursor()+rows, len(nodes)-1))
		t.selected = nodes[row].ID
	}
}

// drainOrUndrain returns a command that drains or undrains a node. It never drains a node that has the only replica of a model.
func (t *top) drainOrUndrain(n *cluster.Node, verb string) tea.Cmd {
	t.notice = "Asking the cluster to " + verb + " " + n.Name
	return func() tea.Msg {
		client := t.client.WithToken(t.key())
		before := nodeBefore(t.ctx, client, string(n.ID))
		var after cluster.Node
		err := client.Call(t.ctx, http.MethodPost, nodePath(string(n.ID))+"/"+verb, nil, &after)

		notice := n.Name + " gets no new requests; press u to undrain it"
		if verb == "undrain" {
			notice = undrainedText(before, after)
		}
		refusal, ok := errors.AsType[*api.Error](err)
		modelNeedsNode := ok && (refusal.Code == api.CodeLastCopy || refusal.Code == api.CodeLastLender)
		if modelNeedsNode {
			notice = fmt.Sprintf("Not drained. Use `ollamamax drain %s`, because %v", n.Name, err)
		} else if err != nil {
			notice = fmt.Sprintf("Cannot %s %s: %v", verb, n.Name, err)
		}

		return topChange(func() {
			// Only an error may replace a confirmation that is already on the screen.
			if t.pendingDrain == nil || err != nil {
				t.pendingDrain = nil
				t.notice = notice
			}
		})
	}
}
