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
)

// terminalLog is the log of `serve` for a user who watches it. It greets them when the node is up, and leaves out the ids that
// only matter in a collected log.
type terminalLog struct {
	out   io.Writer // gets one Write for each record
	level slog.Leveler
	attrs []slog.Attr
	keys  bool // the node needs API keys
	adviser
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
	values, details := map[string]string{}, ""
	add := func(a slog.Attr, shown bool) bool {
		values[a.Key] = plaintext.Line(a.Value.Resolve().String())
		if shown && values[a.Key] != "" {
			details += "  " + plaintext.Line(a.Key) + "=" + values[a.Key]
		}
		return true
	}
	for _, a := range h.attrs {
		add(a, a.Key != "node") // this node's own name
	}
	r.Attrs(func(a slog.Attr) bool {
		return add(a, r.Level >= slog.LevelWarn || !isID(a))
	})
	prefix := ""
	if r.Level >= slog.LevelError {
		prefix = "error: "
	} else if r.Level >= slog.LevelWarn {
		prefix = "warning: "
	}
	text := r.Time.Format(time.TimeOnly) + " " + prefix + h.complete(plaintext.Line(r.Message)) + details + "\n"
	if values["api"] != "" && values["data_dir"] != "" { // the record with which a node starts serving
		text = h.complete(greeting(values))
		if h.keys {
			text += keyGreeting(values["api"])
		}
	}
	_, err := io.WriteString(h.out, text)
	return err
}

// isID reports whether an attribute is the id of a cluster or a node. Keys such as "peer" hold a node's name where that is known.
func isID(a slog.Attr) bool {
	const nodeIDPrefix = "12D3KooW" // of every Ed25519 key in libp2p's notation
	return a.Key == "id" || a.Key == "cluster" || strings.HasPrefix(a.Value.String(), nodeIDPrefix)
}

func greeting(values map[string]string) string {
	return fmt.Sprintf("\nOllamaMax %s is running as node %s. Press Ctrl-C to stop it.\n\n", values["version"], values["node"]) +
		fmt.Sprintf("  API      %s\n  Engine   %s\n  Data     %s\n", values["api"], cmp.Or(values["engine"], "none"), values["data_dir"]) +
		"  Web UI   run `ollamamax ui` in another terminal\n\n"
}

// keyGreeting says how the user's own ollama command can use the node at a URL, which needs API keys.
func keyGreeting(at string) string {
	line := firstLine(runtime.GOOS, programName(false), at, true)
	return "Every client needs an API key, even on this machine. This line creates one for your ollama command:\n\n  " + line + "\n\n"
}
