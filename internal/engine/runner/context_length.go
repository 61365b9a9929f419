package runner

import (
	"context"
	"strconv"
	"strings"

	"github.com/shirou/gopsutil/v4/process"
)

// ContextLength returns the largest OLLAMA_CONTEXT_LENGTH of the Ollamas on this machine. It is 0 if none has that variable, as far as
// this user may read their environments.
func ContextLength(ctx context.Context) (tokens int) {
	all, _ := process.ProcessesWithContext(ctx)
	for _, p := range all {
		if args, _ := p.CmdlineSliceWithContext(ctx); runsOllama(args, "serve") {
			environ, _ := p.EnvironWithContext(ctx)
			tokens = max(tokens, contextLengthIn(environ))
		}
	}
	return tokens
}

// contextLengthIn reads the variable as Ollama does, which ignores quotes and an invalid value.
func contextLengthIn(environ []string) int {
	value := settings{environ: environ}.value("OLLAMA_CONTEXT_LENGTH")
	tokens, _ := strconv.Atoi(strings.Trim(value, ` "'`))
	return tokens
}
