package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goccy/go-yaml/ast"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models"
)

// This file keeps the promise that a file which an earlier release has printed or written still starts a node.

// retired are the settings of earlier releases that have no effect any more. Never remove one from this list.
var retired = []string{
	"gateway.retry.hedge", "gateway.stall.first_floor", "gateway.stall.first_ceiling", "schedule.ceiling", "schedule.slices",
}

// retiredWindows says why the section "context" has no effect, and what replaces it.
const retiredWindows = "the section context (context.enabled, context.max and context.models) is ignored, because Ollama chooses " +
	"the context window. For a fixed window, start Ollama with OLLAMA_CONTEXT_LENGTH"

// WhyRetired returns a sentence about a setting of an earlier release that has no effect any more, or "" for any other name.
func WhyRetired(name string) string {
	switch {
	case strings.HasPrefix(name+".", "context."):
		return retiredWindows
	case slices.Contains(retired, name):
		return name + " no longer has any effect"
	}
	return ""
}

// withoutRetired returns the cluster's settings without those that an earlier release has stored, and that have no effect any more.
func withoutRetired(all cluster.Settings) cluster.Settings {
	return slices.DeleteFunc(slices.Clone(all), func(s cluster.Setting) bool { return WhyRetired(s.Name) != "" })
}

// minNanoseconds is the smallest duration without a unit that is read as nanoseconds, as earlier releases read all of them.
// Smaller numbers are seconds. As nanoseconds it is 10 ms, and as seconds it would be 116 days.
const minNanoseconds = 10_000_000

// withUnit adds the unit to a duration that is only a number.
func (r *reader) withUnit(path string, node ast.Node, text string) string {
	text = strings.TrimSpace(text)
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n >= minNanoseconds {
		r.warn(node, fmt.Sprintf("%s is so large that it is read as nanoseconds: write %v", path, time.Duration(n)))
		return text + "ns"
	}
	if n, err := parseNumber(text); err == nil && !strings.HasSuffix(text, "%") {
		return strconv.FormatFloat(n, 'f', -1, 64) + "s"
	}
	return text
}

// keepEarlierValues keeps the meaning of values that every release has accepted without a warning.
func (c *Config) keepEarlierValues() {
	// In a file, ~ has always meant the home folder, even if a folder is named ~.
	if rest, inHome := strings.CutPrefix(c.Node.DataDir, "~/"); inHome {
		if home, err := os.UserHomeDir(); err == nil {
			c.Node.DataDir = filepath.Join(home, rest)
		}
	}

	// A rate of 0 turns the checks off, so their interval does not matter.
	if c.Models.CheckRate == 0 && c.Models.CheckEvery < time.Second {
		c.Models.CheckEvery = models.Default().CheckEvery
	}

	// The default ceiling used to be higher, so a file may have a floor above today's default.
	if c.Sources["gateway.stall.ceiling"] == "" {
		stall := &c.Gateway.Stall
		stall.Ceiling = max(stall.Ceiling, stall.Floor)
	}
}
