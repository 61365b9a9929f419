// Command here times the user's own Ollama, alone and through temporary OllamaMax nodes, and prints one table.
// `make bench-here` builds and runs it, and bench/README.md describes the method.
//
// It changes no model and reads no OllamaMax configuration. Start reading at run.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

// timeLimit leaves time to stop the nodes within five minutes.
const timeLimit = 280 * time.Second

var errTimeLimit = errors.New("not even one round has finished in five minutes: choose a smaller model")

// options are the settings of a run.
type options struct {
	url, model string
	program    string // the path of ollamamax
	rounds     int    // at most
}

// turn has the times of one side in one round, by the name of the table's row.
type turn map[string]time.Duration

// round has the times of both sides for the same prompts.
type round struct{ alone, node turn }

func main() {
	log.SetFlags(0)
	var o options
	flag.StringVar(&o.url, "url", "http://127.0.0.1:11434", "the `URL` of Ollama")
	flag.StringVar(&o.model, "model", "", "the `NAME` of one of its models")
	flag.StringVar(&o.program, "program", "bin/ollamamax", "the `PATH` of the program to measure")
	flag.IntVar(&o.rounds, "rounds", 5, "the largest `NUMBER` of rounds")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if err := run(ctx, o, os.Stdout); err != nil {
		log.Fatal("bench-here: ", err)
	}
}

// run measures as many rounds as fit into the time limit, and prints their medians.
func run(ctx context.Context, o options, out io.Writer) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeLimit, errTimeLimit)
	defer cancel()
	deadline, _ := ctx.Deadline()

	engine, err := findOllama(ctx, o.url, o.model)
	if err != nil {
		return err
	}

	var rounds []round
	for number := range max(o.rounds, 1) {
		log.Printf("round %d of at most %d", number+1, o.rounds)
		began := time.Now()
		r, err := measureRound(ctx, engine, o.program, number)
		if err != nil {
			if len(rounds) > 0 && context.Cause(ctx) == errTimeLimit {
				break
			}
			return cmp.Or(context.Cause(ctx), err)
		}
		rounds = append(rounds, r)
		if time.Until(deadline) < time.Since(began) {
			break
		}
	}

	_, err = fmt.Fprintf(out, "\n%s\n\n%s", engine.description, table(rounds))
	return err
}

// measureRound measures both sides. They take turns at going first, so that a GPU that heats up favors neither.
func measureRound(ctx context.Context, engine *ollama, program string, number int) (r round, err error) {
	sides := []func() error{
		func() (err error) {
			r.alone, err = measureAlone(ctx, engine, number)
			return err
		},
		func() (err error) {
			r.node, err = measureNode(ctx, engine, program, number)
			return err
		},
	}
	if number%2 == 1 {
		slices.Reverse(sides)
	}

	for _, measure := range sides {
		// An unload empties the KV cache, so that neither side profits from the other's prompts. A node also sends no checkpoints
		// to a model that another program has just used.
		if err := engine.unload(ctx); err != nil {
			return r, err
		}
		if err := measure(); err != nil {
			return r, err
		}
	}

	r.node[failoverRow], err = measureFailover(ctx, engine, program, number)
	return r, err
}

func measureAlone(ctx context.Context, engine *ollama, seed int) (turn, error) {
	times, err := engine.client(engine.url, seed).playAll(ctx)
	if err != nil {
		return nil, fmt.Errorf("with Ollama alone: %w", err)
	}
	return times, nil
}

func measureNode(ctx context.Context, engine *ollama, program string, seed int) (turn, error) {
	n, err := startNode(ctx, program, engine.url, "")
	if err != nil {
		return nil, err
	}
	defer n.stop()

	times, err := engine.client(n.url, seed).playAll(ctx)
	if err != nil {
		return nil, fmt.Errorf("through a node: %w", err)
	}
	return times, nil
}

// table returns the medians of the rounds in Markdown.
func table(rounds []round) string {
	var text strings.Builder
	const line = "| %-38s | %24s | %24s | %12s |\n"
	fmt.Fprintf(&text, line, "Milliseconds; lower is better", "Ollama alone", "Through a node", "Node / alone")
	dashes := func(n int) string { return strings.Repeat("-", n) }
	fmt.Fprintf(&text, line, dashes(38), dashes(23)+":", dashes(23)+":", dashes(11)+":")

	for _, s := range scenarios {
		alone, node := column(rounds, s.row, aloneTurn), column(rounds, s.row, nodeTurn)
		fmt.Fprintf(&text, line, s.row, cell(alone), cell(node), fmt.Sprintf("%.2f", median(node)/median(alone)))
	}
	fmt.Fprintf(&text, line, failoverRow, "no failover", cell(column(rounds, failoverRow, nodeTurn)), "")

	fmt.Fprintf(&text, "\nEach figure is the median of the rounds, with their range in parentheses. Rounds: %d.\n", len(rounds))
	return text.String()
}

func aloneTurn(r round) turn { return r.alone }

func nodeTurn(r round) turn { return r.node }

// column returns one side's milliseconds for a row, in ascending order.
func column(rounds []round, row string, side func(round) turn) []float64 {
	var values []float64
	for _, r := range rounds {
		values = append(values, side(r)[row].Seconds()*1000)
	}
	slices.Sort(values)
	return values
}

func cell(sorted []float64) string {
	return fmt.Sprintf("%.0f (%.0f – %.0f)", median(sorted), sorted[0], sorted[len(sorted)-1])
}

func median(sorted []float64) float64 {
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
