package models

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/stock"
)

// This file writes the warnings that a pull sends to its client.

// warnIfElsewhere tells a client of Ollama's API which nodes have got the model instead of this one.
func (p *pull) warnIfElsewhere(ctx context.Context, model stock.Model) error {
	view := p.m.deps.View()
	if !p.req.Here || view.Holds(p.m.deps.Self, p.key, model.Model) {
		return nil
	}

	var names []string
	for _, r := range view.Replicas(p.key) {
		if r.Is(model.Model) && r.Node.Condition != cluster.Dead {
			names = append(names, r.Node.Name)
		}
	}
	where := cmp.Or(strings.Join(names, ", "), "another node")

	why := "this node has too little memory to run it"
	_, isOllama := p.m.deps.EngineModels()
	switch {
	case !isOllama:
		why = "this node has no running Ollama"
	case p.tooOldHere() != nil:
		why = "this node's Ollama is too old for it"
	case p.checkEngineDisk(ctx, model) != nil:
		why = "this node has too little disk space"
	}
	return p.warn(fmt.Sprintf("%s was pulled to %s, because %s", p.name, where, why))
}

// warnOfOldVariants names the nodes whose variant for another runner is not in the registry's list any more. This pull
// does not update them.
func (p *pull) warnOfOldVariants() error {
	if p.variants == nil {
		return nil
	}

	local, _ := p.m.localModel(p.key)
	pulledMLX := (p.req.OpenPlacement && local.MLX()) || p.req.Runner == manifest.MLX
	var names []string
	for _, r := range p.m.deps.View().Replicas(p.key) {
		if r.Model.Digest != "" && r.Model.MLX() != pulledMLX && !p.variants.Has(r.Model.Digest) {
			names = append(names, r.Node.Name)
		}
	}

	if len(names) == 0 {
		return nil
	}
	return p.warn(fmt.Sprintf("an older variant of %s is on %s: pull it there too", p.name, strings.Join(names, ", ")))
}

// warnOfOtherVersions names the nodes that go on serving another version, because that is an original, or follows one.
func (p *pull) warnOfOtherVersions(model stock.Model) error {
	desired, _ := p.m.deps.State().DesiredModel(p.key)
	isMLX := p.runnerOf(model) == manifest.MLX

	var names []string
	for _, r := range p.m.deps.View().Replicas(p.key) {
		isPulledHere := p.speaksFor == r.Node.ID
		isCurrent := r.Is(model.Model) || p.variants.Has(r.Model.Digest)
		isComparable := r.Model.Digest != "" && r.Model.MLX() == isMLX
		isComing := desired.Digest == model.Model || p.m.willReplaceReplicas(p.key, model.Model)
		stays := !desired.MayReplace(r.Node.ID, r.Model) || !isComing
		hasOtherVersion := isComparable && !isCurrent
		if !hasOtherVersion || !stays || isPulledHere {
			continue
		}

		if r.Node.TakesChangesFrom(p.m.deps.Self) {
			names = append(names, r.Node.Name)
			continue
		}
		text := fmt.Sprintf("another version of %s stays on %s, which %s", p.name, r.Node.Name, cluster.ManualOnly)
		if err := p.warn(text); err != nil {
			return err
		}
	}
	if len(names) == 0 {
		return nil
	}

	return p.warn(fmt.Sprintf("another version of %s stays on %s, so neither fails over to the other: `ollamamax update %[1]s` replaces it",
		p.name, strings.Join(names, ", ")))
}

// warn tells the user something now, and again with the success: a client that does not stream sees only that.
func (p *pull) warn(text string) error {
	text = plaintext.Line(text)
	p.m.deps.Log.Info("a pull produced a warning", "model", p.name, "warning", text)
	p.warnings = append(p.warnings, text)
	return p.report(warningRecord("warning: "+text, text))
}

// warningRecord returns a progress record with a status and, unless text is empty, a warning.
func warningRecord(status, text string) []byte {
	// Encoding strings cannot fail.
	data, _ := json.Marshal(struct {
		Status  string `json:"status"`
		Warning string `json:"warning,omitempty"`
	}{status, text})
	return data
}
