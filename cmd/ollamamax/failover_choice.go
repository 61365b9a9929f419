package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// This file lets a user leave models out of the offer of failover. That is not recorded, because a placement on one node would keep other
// machines from getting the model while that node is offline.

// chosenCopies asks about each model of an offer, if the user wants that, and returns the accepted copies. It returns none unless the user
// has answered every question.
func (d failoverDialog) chosenCopies(ctx context.Context, offer api.Failover) (chosen []api.FailoverCopy) {
	groups := groupedByWeights(offer.Copies)
	if len(groups) < 2 || !d.ask.agrees(ctx, "A model that you leave out stays as it is.", "Choose some of them?") {
		return nil
	}

	for _, g := range groups {
		explanation := fmt.Sprintf("The next copy takes %s on the disk of %s.", cluster.FormatSize(g.size), plaintext.Line(g.first().To))
		if d.ask.agrees(ctx, explanation, "Copy "+g.names()+"?") {
			chosen = append(chosen, g.copies...)
		} else if !d.ask.canAsk() {
			return nil
		}
	}
	return chosen
}

// leaveOut moves the named models from an offer's copies to the skipped ones. A name that the offer lacks may be a typo, so it stops the
// command before the model that was meant is copied.
func leaveOut(offer *api.Failover, names []string) error {
	why := map[string]string{}
	for _, name := range names {
		model := cluster.CanonicalModel(name)
		isOffered := slices.ContainsFunc(offer.Copies, func(c api.FailoverCopy) bool { return c.Model == model })
		isSkipped := slices.ContainsFunc(offer.Skipped, func(s api.SkippedModel) bool { return s.Model == model })
		if !isOffered && !isSkipped {
			return usageError{fmt.Errorf("`ollamamax failover` does not list %s, so nothing was changed: correct --except", model)}
		}
		why[model] = "--except names it"
	}

	// A copy's size leaves out the weights that an earlier copy brings, so it would take far more without that one.
	var rest []api.FailoverCopy
	for _, c := range offer.Copies {
		if why[c.SharesWith] != "" {
			why[c.Model] = "it has the weights of " + c.SharesWith + ", which is left out"
		}
		if why[c.Model] == "" {
			rest = append(rest, c)
		} else {
			offer.Skipped = append(offer.Skipped, api.SkippedModel{Model: c.Model, Why: why[c.Model]})
		}
	}
	offer.Copies = rest
	return nil
}

// diskUseText returns a sentence such as "The copies take 2.0 GB on the disk of mini, and 5.2 GB on the disk of tower."
func diskUseText(copies []api.FailoverCopy) string {
	sizes := map[string]int64{}
	for _, c := range copies {
		sizes[c.To] += c.Size
	}

	var parts []string
	for _, node := range slices.Sorted(maps.Keys(sizes)) {
		parts = append(parts, cluster.FormatSize(sizes[node])+" on the disk of "+plaintext.Line(node))
	}
	return "The copies take " + strings.Join(parts, ", and ") + "."
}
