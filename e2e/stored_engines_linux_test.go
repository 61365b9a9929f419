package e2e

import (
	"fmt"
	"net/http"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// storedEngines are the engines that were added to studio. Each has one model, which is named like the engine, and asks for a key.
var storedEngines = []struct {
	name        string
	kind        enginetest.Kind
	addr, flags string
}{
	{"box", enginetest.KindOllama, "127.0.0.1:5001", "--slots 3"},
	{"provider", enginetest.KindOpenAI, "127.0.0.1:5002", "--reserve --daily-tokens 200k --max-wait 7s --timeout 90s"},
}

func storedEngineKey(name string) string { return "key-of-" + name }

// startEngines serves storedEngines in the room.
func (r *room) startEngines() {
	for _, e := range storedEngines {
		fake := enginetest.New(enginetest.Config{Kind: e.kind, Models: []enginetest.Model{{Name: e.name}}})
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if req.Header.Get("Authorization") != "Bearer "+storedEngineKey(e.name) {
				http.Error(w, "wrong API key", http.StatusUnauthorized)
				return
			}
			fake.ServeHTTP(w, req)
		})}
		go server.Serve(listenIn(r.t, r.pid, e.addr))
		r.t.Cleanup(func() { server.Close() })
	}
}

// addEngines adds storedEngines to studio, and uses them.
func (r *room) addEngines(facts *storedFacts) {
	r.startEngines()
	for _, e := range storedEngines {
		r.at("studio", fmt.Sprintf("engine add %s --name %s --api-key %s %s", e.addr, e.name, storedEngineKey(e.name), e.flags))
	}
	r.useEngines()
	facts.Engines = true
}

// useEngines gets a response from each of storedEngines, which works only if studio has its URL and its key.
func (r *room) useEngines() {
	r.t.Helper()
	for _, e := range storedEngines {
		body := `{"model":"` + e.name + `","messages":[{"role":"user","content":"Hello"}],"max_tokens":4}`
		r.until("the engine "+e.name+" responds", func() bool {
			text, _ := r.try("curl", "-s", "http://"+roomAPI("studio")+"/v1/chat/completions", "-d", body)
			return gjson.Get(text, "choices.0.message.content").Str != ""
		})
	}
}
