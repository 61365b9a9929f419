package main

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// reserveFlags adds the flags of `engine add` for a reserve.
func reserveFlags(cmd *cobra.Command, wish *api.NewEngine) {
	flags := cmd.Flags()
	flags.BoolVar(&wish.Reserve, "reserve", false,
		"it is another cluster or a service: use it only if no own machine has the model, all are down, or the wait would pass --max-wait")
	flags.Func("daily-tokens", "a reserve's limit for a day, as a `NUMBER` such as 200k (default: 1M)", func(text string) error {
		tokens, err := cluster.ParseTokens(text)
		wish.DailyTokens = int64(tokens)
		return err
	})
	flags.Func("max-wait", "the `duration` that a request waits for an own slot before it goes to the reserve (default: 30s)",
		positiveDuration(&wish.MaxWait))
	flags.Func("timeout",
		"the `duration` of silence after which a request to the reserve is given up (default: 2m; 10m for a cluster or an Ollama)",
		positiveDuration(&wish.Timeout))
}

func positiveDuration(into *api.Duration) func(string) error {
	return func(text string) error {
		err := into.UnmarshalText([]byte(text))
		if err == nil && time.Duration(*into) < time.Millisecond {
			return errors.New("give a duration above 0, such as 100ms or 30s")
		}
		return err
	}
}

// printReserveRules says what adding a reserve means.
func printReserveRules(w io.Writer, r *cluster.Reserve) {
	fmt.Fprintf(w, "Prompts leave for this reserve if no own machine has the model, all are down, or the wait would pass %v.\n", r.MaxWait())
	fmt.Fprintf(w, "It gets at most %d tokens a day (--daily-tokens). "+
		"`ollamamax key create --name NAME --no-reserve` makes a key whose prompts stay here.\n", r.DailyTokens)
}

// printReserveUse prints a reserve's line below the list of engines.
func printReserveUse(w io.Writer, t cluster.Target) {
	r := t.Engine.Reserve
	fmt.Fprintf(w, "%s: a reserve after a wait of %v; today %d of %d tokens\n", t.Name(), r.MaxWait(), r.UsedTokens, r.DailyTokens)
}
