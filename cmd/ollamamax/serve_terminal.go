package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/lib/telemetry"
	"github.com/ollamamax/ollamamax/internal/setup"
)

// terminalLog is the log of `serve` for a user who watches it. It greets them when the node is up, and leaves out the ids that
// only matter in a collected log.
type terminalLog struct {
	out       io.Writer // gets one Write for each record
	level     slog.Leveler
	attrs     []slog.Attr
	needsKeys bool // the node's clients need API keys
	adviser        // completes the commands that messages suggest
}

// wantsTerminalLog reports whether a terminal gets terminalLog. Whoever asks for JSON or for debugging gets the full records.
func wantsTerminalLog(cfg telemetry.Config) bool {
	return strings.EqualFold(cfg.LogFormat, "text") && !strings.EqualFold(cfg.LogLevel, "debug")
}

func (h terminalLog) Enabled(_ context.Context, level slog.Level) bool {
	return level >= h.level.Level()
}

func (h terminalLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.attrs = slices.Concat(h.attrs, attrs)
	return h
}

func (h terminalLog) WithGroup(string) slog.Handler { return h }

func (h terminalLog) Handle(_ context.Context, r slog.Record) error {
	values, details := h.formatAttrs(r)

	prefix := ""
	if r.Level >= slog.LevelError {
		prefix = "error: "
	} else if r.Level >= slog.LevelWarn {
		prefix = "warning: "
	}
	text := r.Time.Format(time.TimeOnly) + " " + prefix + h.complete(plaintext.Line(r.Message)) + details + "\n"

	// The record with which a node starts serving is replaced by the greeting.
	isStartRecord := values["api"] != "" && values["data_dir"] != ""
	if isStartRecord {
		text = h.complete(greeting(values))
		if h.needsKeys {
			text += keyGreeting(values["api"])
		}
	}

	_, err := io.WriteString(h.out, text)
	return err
}

// formatAttrs returns the values of all attributes by key, and the key=value text of those that the user is shown.
func (h terminalLog) formatAttrs(r slog.Record) (values map[string]string, details string) {
	values = map[string]string{}
	add := func(a slog.Attr, shown bool) {
		value := plaintext.Line(a.Value.Resolve().String())
		values[a.Key] = value
		if shown && value != "" {
			details += "  " + plaintext.Line(a.Key) + "=" + value
		}
	}

	for _, a := range h.attrs {
		isOwnName := a.Key == "node"
		add(a, !isOwnName)
	}
	// Only warnings and errors show ids.
	for a := range r.Attrs {
		add(a, r.Level >= slog.LevelWarn || !isID(a))
	}
	return values, details
}

// isID reports whether an attribute is the id of a cluster or a node. Keys such as "peer" hold a node's name where that is known.
func isID(a slog.Attr) bool {
	// A node's id is an Ed25519 key, and in libp2p's notation all of these begin alike.
	const nodeIDPrefix = "12D3KooW"
	return a.Key == "id" || a.Key == "cluster" || strings.HasPrefix(a.Value.String(), nodeIDPrefix)
}

func greeting(values map[string]string) string {
	return fmt.Sprintf("\nOllamaMax %s is running as node %s. Press Ctrl-C to stop it.\n\n", values["version"], values["node"]) +
		fmt.Sprintf("  API      %s\n  Engine   %s\n  Data     %s\n", values["api"], cmp.Or(values["engine"], "none"), values["data_dir"]) +
		"  Web UI   run `ollamamax ui` in another terminal\n\n"
}

// keyGreeting says how the user's own ollama command can use a node that needs API keys.
func keyGreeting(apiURL string) string {
	line := setup.OllamaListExample(runtime.GOOS, programName(false), apiURL, true)
	return "Every client needs an API key, even on this machine. This line creates one for your ollama command:\n\n  " + line + "\n\n"
}
