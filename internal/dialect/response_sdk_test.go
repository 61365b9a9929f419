package dialect

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestTheOfficialSDKsAccumulateTranslatedStreams(t *testing.T) {
	testenv.Tier(t, "heavy")
	t.Parallel()
	clients := testenv.Clients(t)
	type stream struct{ Route, Stream string }
	var streams []stream
	var wants []meaning
	add := func(engine reply, m meaning) {
		for _, to := range []Form{ChatCompletions, Responses, Messages} {
			streams = append(streams, stream{to.Route(), string(engine.as(to, true).body)})
			wants = append(wants, meaning{Text: m.Text, Calls: m.Calls, Output: m.Output, Error: m.Error})
		}
	}
	for _, m := range kindsOfResponses {
		add(m.fromOllama(Chat, true), m)
	}
	for _, row := range oddEngines {
		add(row.engine, row.want)
	}
	llama := realReplies(t)["chatcompletions-llama-tool.stream"]
	add(llama, llama.understood(t))
	add(callsOf("tool_calls", halfF), meaning{Error: "incomplete or invalid arguments"})

	node := exec.CommandContext(t.Context(), "node", "testdata/sdks.mjs")
	var complaints bytes.Buffer
	node.Env, node.Stdin, node.Stderr = []string{"OLLAMAMAX_CLIENTS=" + clients}, bytes.NewReader(marshalled(streams)), &complaints
	output, err := node.Output()
	if err != nil {
		t.Fatalf("node: %v: %s", err, &complaints)
	}
	understood := decodeAs[[]meaning](t, output)
	for i, want := range wants {
		got := understood[i]
		if want.Error != "" && strings.Contains(strings.ReplaceAll(got.Error, `\`, ""), want.Error) {
			continue
		}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("%s (-engine +SDK): %s\n%s", streams[i].Route, diff, streams[i].Stream)
		}
	}
}
