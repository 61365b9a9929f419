package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/goccy/go-yaml/ast"

	"github.com/ollamamax/ollamamax/internal/models"
)

// This file keeps the promise that a file of an earlier release still starts a node.

// retired are the settings of earlier releases that have no effect any more. Never remove one from this list.
var retired = []string{"gateway.retry.hedge", "gateway.stall.first_floor", "gateway.stall.first_ceiling", "schedule.ceiling"}

// warnOfRetired adds one warning for all retired settings of the file.
func (r *reader) warnOfRetired() {
	if len(r.retired) > 0 {
		warning := r.file + ": these settings no longer have any effect and can be removed: " + strings.Join(r.retired, ", ")
		r.config.Warnings = append(r.config.Warnings, warning)
	}
}

// leastNanoseconds is the least number without a unit that counts as nanoseconds, as all did in earlier releases. It is 10 ms.
// As seconds it would be 116 days.
const leastNanoseconds = 10_000_000

// withUnit adds the unit to a duration that is only a number.
func (r *reader) withUnit(path string, node ast.Node, text string) string {
	text = strings.TrimSpace(text)
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n >= leastNanoseconds {
		r.warn(node, fmt.Sprintf("%s is so large that it is read as nanoseconds: write %v", path, time.Duration(n)))
		return text + "ns"
	}
	if n, err := parseNumber(text); err == nil && !strings.HasSuffix(text, "%") {
		return strconv.FormatFloat(n, 'f', -1, 64) + "s"
	}
	return text
}

// keepEarlierValues keeps the files of earlier releases working. A value that Validate now refuses becomes the nearest valid one.
func (c *Config) keepEarlierValues() {
	// In a file, ~ has always meant the home folder, even if a folder is named ~.
	if rest, is := strings.CutPrefix(c.Node.DataDir, "~/"); is {
		if home, err := os.UserHomeDir(); err == nil {
			c.Node.DataDir = filepath.Join(home, rest)
		}
	}
	c.limit("cluster.voters", maxVoters)
	c.limit("p2p.limits.backlog", maxBacklog)
	if c.Models.CheckRate == 0 && c.Models.CheckEvery < time.Second { // there are no checks
		c.Models.CheckEvery = models.Default().CheckEvery
	}
	if stall := &c.Gateway.Stall; c.Sources["gateway.stall.ceiling"] == "" { // its default was longer
		stall.Ceiling = max(stall.Ceiling, stall.Floor)
	}
}

// maxBacklog limits p2p.limits.backlog, whose memory is allocated at startup.
const maxBacklog = 1 << 20

// limit lowers a number to its maximum, with a warning.
func (c *Config) limit(path string, most int64) {
	if setting := c.setting(path); setting.Int() > most {
		c.Warnings = append(c.Warnings, fmt.Sprintf("%s: %s is treated as %d, which is the maximum", c.Sources[path], path, most))
		setting.SetInt(most)
	}
}
