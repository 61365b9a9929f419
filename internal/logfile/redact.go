package logfile

import (
	"context"
	"io"
	"log/slog"
	"regexp"
	"runtime"
	"strings"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// The log on disk goes into bug reports, so this file keeps users' prompts out of it.
// Engines and panics may quote a prompt in any form, so their text is not searched for prompts. Instead, only known phrases are kept.
// What an engine logs before it can have seen a prompt is kept in full.

const (
	maxValue   = 2000 // bytes of an attribute's value
	maxMessage = 8000 // bytes of a record's message
	maxPhrases = 8    // known phrases in a Summary
)

var (
	// handlesPrompts matches the functions whose errors may come from an engine that has seen a prompt.
	handlesPrompts = regexp.MustCompile(`/internal/(gateway|promptcache|fallback)\b`)

	// loadError matches the beginnings of the errors and log lines that engines produce only while they load a model.
	loadError = regexp.MustCompile(`^(` + strings.Join([]string{
		dialect.RunnerNeverStarted,
		`llama-server (startup failed|reported out-of-memory during startup|binary not found)`, `error starting llama-server`,
		`(unable to load|failed to load|error loading) model`, `model requires more system memory`,
		`time=\S+ level=\w+ source=sched\.go:\d+ msg="(Load failed|error loading llama server|llama-server load failed)`,
		`[\d.]+ E (llama_model_load|llama_init_from_model|gguf_init|common_init|srv +load_model)\w*:`,
	}, "|") + `)`)

	// knownPhrase matches the phrases that explain an error and reveal nothing of a prompt.
	knownPhrase = regexp.MustCompile(`(?i)` + strings.Join([]string{
		`source=\w+\.go:\d+`, `\bstatus \d{1,3}\b`, `signal: (killed|aborted|segmentation fault|illegal instruction)`,
		`out of memory`, `(failed|unable) to (allocate|load model)`, `requires more system memory`, `no space left`,
		`(CUDA|ROCm|HIP|Metal|Vulkan) error`, `cudaMalloc failed`, `illegal memory access`, `DeviceLost`, `GGML_ASSERT`,
		`unknown model architecture`, dialect.DeadRunner, `tool call`,
		`connection (refused|reset)`, `stream reset`, `broken pipe`, `\bEOF\b`, `timeout`, `deadline exceeded`, `canceled`,
		`address already in use`, `permission denied`, `is at capacity`, `is drained`, `sent nothing`, `no longer has the model`,
		`context window is too small`, `nil pointer dereference`, `(index|slice bounds) out of range`, `divide by zero`,
		`nil map`, `(closed|nil) channel`, `interface conversion`, `concurrent map`, `stack overflow`,
	}, "|"))

	// stackCall matches a call in a Go traceback, and captures the function's name without the arguments.
	stackCall = regexp.MustCompile(`^([\w./%-]+(?:\(\*[\w.\[\]]+\))?[\w.\[\]-]*)\([0-9a-fx{}?_., ]*\)$`)
	// stackLine matches the lines of a traceback that hold no values: goroutine headers, "created by", file positions and empty lines.
	stackLine = regexp.MustCompile(`^(goroutine \d+ .*\]:|created by \S+( in goroutine \d+)?|\t.+\.(go|s):\d+( [+f].*)?|)$`)
	// crashKind matches the first words of a crash's output.
	crashKind = regexp.MustCompile(`^(panic|fatal error|SIG[A-Z]+|Exception 0x\w+|http: panic)`)
)

// EngineLine is a line of an engine's output, as the value of a log attribute.
type EngineLine struct {
	Text     string // for the main log
	Masked   string // for reports: without the secrets of the engine's configuration
	HadInput bool   // the process may have seen a prompt
}

// LogValue implements slog.LogValuer.
func (l EngineLine) LogValue() slog.Value { return slog.StringValue(l.Text) }

// IsLoadError reports whether an engine's error is about loading a model, and so cannot quote a prompt.
func IsLoadError(text string) bool { return loadError.MatchString(text) }

// redactEngineLine returns as much of a line of an engine's output as is safe to put into a bug report.
func redactEngineLine(value slog.Value) string {
	line, known := value.Any().(EngineLine)
	if known && (!line.HadInput || IsLoadError(line.Text)) {
		return line.Masked
	}
	return Summary(value.Resolve().String())
}

// Summary replaces a text that may quote a prompt with the well-known error phrases in it.
func Summary(text string) string {
	phrases := knownPhrase.FindAllString(plaintext.Cut(text, maxValue), maxPhrases)
	return strings.Join(append([]string{"[text removed]"}, phrases...), "; ")
}

// redactTraceback returns a Go traceback without the panic's value, the functions' arguments and the CPU's registers.
func redactTraceback(traceback string) string {
	reason, _, _ := strings.Cut(traceback, "\ngoroutine ")
	lines := []string{crashKind.FindString(reason) + " " + Summary(reason)}

	for line := range strings.SplitSeq(traceback[len(reason):], "\n") {
		if call := stackCall.FindStringSubmatch(line); call != nil {
			lines = append(lines, call[1]+"(...)")
		} else if stackLine.MatchString(line) {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "\n")
}

// handler writes records as JSON, without the text that may quote a prompt.
type handler struct {
	json slog.Handler
	main slog.Handler // decides the level
}

func newHandler(w io.Writer, main slog.Handler) handler {
	return handler{json: slog.NewJSONHandler(w, nil), main: main}
}

func (h handler) Enabled(ctx context.Context, l slog.Level) bool { return h.main.Enabled(ctx, l) }

func (h handler) WithAttrs(a []slog.Attr) slog.Handler { return handler{h.json.WithAttrs(a), h.main} }

func (h handler) WithGroup(name string) slog.Handler { return handler{h.json.WithGroup(name), h.main} }

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	// Debug records are left out, because they have the whole output of engines and libraries.
	if r.Level < slog.LevelInfo {
		return nil
	}

	isRecoveredPanic := strings.Contains(r.Message, "\ngoroutine ")
	if isRecoveredPanic {
		r.Message = redactTraceback(r.Message)
	}

	caller, _ := runtime.CallersFrames([]uintptr{r.PC}).Next()
	kept := slog.NewRecord(r.Time.UTC(), r.Level, plaintext.Cut(r.Message, maxMessage), 0)
	for a := range r.Attrs {
		text := a.Value.Resolve().String()
		switch a.Key {
		case "line":
			text = redactEngineLine(a.Value)
		case "err", "error", "why":
			if handlesPrompts.MatchString(caller.Function) {
				text = Summary(text)
			}
		}
		kept.AddAttrs(slog.String(a.Key, plaintext.Cut(text, maxValue)))
	}

	return h.json.Handle(ctx, kept)
}
