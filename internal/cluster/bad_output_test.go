package cluster

import "testing"

func TestBadOutputIsToldFromAFailureOfTheEngine(t *testing.T) {
	for message, want := range map[string]bool{
		"XML syntax error on line 6: unexpected end element </function>":                   true,
		"expected element type <function> but have <parameter>":                            true,
		`error parsing tool call: raw='process has terminated', err=invalid character 'p'`: true,
		"failed to parse JSON: unexpected end of JSON input":                               true,
		"incomplete GLM tool call: empty argument name":                                    true,
		"tool 'bash' not found":                          true,
		"invalid format":                                 true,
		"prediction aborted, token repeat limit reached": true,
		"Failed to parse input at pos 13: CUDA error":    true,
		"llama-server chat error: map[code:500 message:Invalid diff: tool call mismatch!]":    true,
		"The model produced output that does not match the expected peg-native format":        true,
		"an error was encountered while running the model: Unexpected empty grammar stack":    false,
		"model runner has unexpectedly stopped, check ollama server logs: tool call mismatch": false,
		"error unmarshalling llama-server response: invalid character 'e'":                    false,
		"unable to load model: /models/glimmer-tool-call.gguf":                                false,
		`invalid arguments in call to tool "bash": invalid character 'x'`:                     true,
		"expected 'call:' prefix":                                true,
		`tool "bash" is not declared`:                            true,
		`tool "bash" arguments: invalid character 'x'`:           true,
		`required argument "command" is missing for tool "bash"`: true,
		"empty argument name":                                    true,
		"incomplete DeepSeek V4.1 parameter value":               true,
		"invalid DeepSeek V4.1 tool invocation":                  true,
		`missing Inkling2 tool name for header "bash"`:           true,
		"ripple: tool arguments must be a JSON object":           true,
		"llama-server stream ended without a final response":     false,
		"Compute error.":                                         false,
		"":                                                       false,
	} {
		if got := SaysBadOutput(message); got != want {
			t.Errorf("SaysBadOutput(%q) = %t", message, got)
		}
	}
}

func TestOnlyADecodersBareErrorIsUndecodable(t *testing.T) {
	for message, want := range map[string]bool{
		"EOF":                                    true,
		"invalid character '}' after object key": true,
		`Post "http://127.0.0.1:1/completion": EOF`:   false,
		"health unmarshal: invalid character 'x' ...": false,
	} {
		if got := SaysUndecodable(message); got != want {
			t.Errorf("SaysUndecodable(%q) = %t", message, got)
		}
	}
}
