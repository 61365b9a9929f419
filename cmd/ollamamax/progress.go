package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/mattn/go-isatty"

	"github.com/ollamamax/ollamamax/internal/api"
)

// redrawInterval is the shortest time between two updates of a line on a terminal.
const redrawInterval = 500 * time.Millisecond

// progress prints the records of a download. On a terminal, each step has a line that shows how far it is. Elsewhere, progress prints a
// line when a step begins.
type progress struct {
	out      io.Writer
	terminal bool
	now      func() time.Time
	success  bool // the record that ends a successful download has come

	seen  map[string]bool // steps that have begun
	line  string          // the step whose line the cursor is on, or ""
	drawn time.Time       // when that line was last written
}

func newProgress(out io.Writer) *progress {
	return &progress{out: out, terminal: isTerminal(out), now: time.Now, seen: map[string]bool{}}
}

// isTerminal reports whether an input or output of the program is a terminal.
func isTerminal(stream any) bool {
	if w, ok := stream.(adviceWriter); ok {
		stream = w.out
	}
	f, ok := stream.(*os.File)
	return ok && isatty.IsTerminal(f.Fd())
}

// record prints one record.
func (p *progress) record(data []byte) error {
	var r api.Progress
	if err := json.Unmarshal(data, &r); err != nil {
		return fmt.Errorf("read progress: %w: is it an OllamaMax node?", err)
	}
	if r.Status != "" { // a request that had nothing to copy gets an empty record
		p.show(r)
	}
	return nil
}

func (p *progress) show(r api.Progress) {
	p.success = r.Status == api.Success
	step := r.Status + " " + r.Digest
	begins := !p.seen[step]
	p.seen[step] = true
	if !p.terminal {
		if begins {
			fmt.Fprintln(p.out, r.Status)
		}
		return
	}
	complete := r.Total > 0 && r.Completed >= r.Total && step == p.line
	if !begins && !complete && p.now().Sub(p.drawn) < redrawInterval {
		return
	}
	if p.line != step {
		p.end()
	}
	text := r.Status
	if r.Total > 0 {
		text += "  " + share(r.Completed, r.Total)
	}
	fmt.Fprint(p.out, "\r", text, "\x1b[K") // \x1b[K erases the rest of the old line
	p.line, p.drawn = step, p.now()
}

// end moves the cursor to a new line, unless it is on one.
func (p *progress) end() {
	if p.line != "" {
		fmt.Fprintln(p.out)
		p.line = ""
	}
}
