package schedule

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// maxPrompts is the number of prompts that a gateway remembers for each model on a node.
	maxPrompts = 16
	// minKeptPrompts is the least number of prompts that an engine keeps cached: llama.cpp keeps some in memory besides its slots.
	minKeptPrompts = 8
)

// rememberPrompt puts a prompt first. It replaces the prompt that it continues, or the oldest one.
func (p *pair) rememberPrompt(prompt []cluster.Prefix) {
	i := slices.IndexFunc(p.prompts, func(old []cluster.Prefix) bool { return commonPrefix(prompt, old) == len(old) })
	if i < 0 {
		if len(p.prompts) < maxPrompts {
			p.prompts = append(p.prompts, nil)
		}
		i = len(p.prompts) - 1
	}
	copy(p.prompts[1:i+1], p.prompts[:i])
	p.prompts[0] = prompt
}

// cachedBytes returns how much of the prompt the engine should have cached, if it keeps the given number of prompts.
func (p *pair) cachedBytes(r *cluster.Request, keeps int) (bytes int) {
	if len(r.Prefix) == 0 {
		return 0
	}
	for _, old := range p.prompts[:min(keeps, len(p.prompts))] {
		if n := commonPrefix(r.Prefix, old); n > 0 {
			bytes = max(bytes, r.Prefix[n-1].Bytes)
		}
	}
	return bytes
}

// commonPrefix returns the number of equal digests at the beginning of two prompts.
func commonPrefix(a, b []cluster.Prefix) int {
	n := 0
	for n < len(a) && n < len(b) && a[n].Digest == b[n].Digest {
		n++
	}
	return n
}

// forgetPrompt undoes rememberPrompt for a prompt that the engine has not read.
func (p *pair) forgetPrompt(prefix []cluster.Prefix) {
	p.prompts = slices.DeleteFunc(p.prompts, func(kept []cluster.Prefix) bool { return slices.Equal(kept, prefix) })
}
