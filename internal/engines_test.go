package internal_test

import (
	"go/ast"
	"regexp"
	"testing"
)

var windowName = regexp.MustCompile(`^num_ctx$|"num_ctx[",]|^OLLAMA_CONTEXT_LENGTH=?$`)

// mayNameWindow are the packages that may name Ollama's settings for the context window.
var mayNameWindow = []string{
	"../internal/gateway/local/", // is the way into the engines
	"../internal/split/",         // runs a private Ollama, with the window for which memory was borrowed
	"../internal/dialect/",       // reads a client's request
	"../internal/models/gguf/",   // reads a model's parameters
	"../internal/engine/enginetest/",
	"../internal/clustertest/",
}

// A load that gateway/local does not see saves no KV cache first.
func TestOnlyGatewayLocalSetsTheContextWindow(t *testing.T) {
	inspectProduct(t, mayNameWindow, func(n ast.Node) string {
		if windowName.MatchString(textOf(n)) {
			return textOf(n) + " names the context window: load and use models through package gateway/local"
		}
		return ""
	})
}
