package local

import (
	"context"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// A keep-alive of 0 means the end of the client's request, which reranking turns into many calls. If it applied to each of them, each
// would load the model again.

// hold has the remaining calls keep the model loaded until release. The keep-alive is short, in case the node ends before that.
func (r *reranking) hold() {
	r.asked.KeepAlive = rawjson.Value(`"1m"`)
	r.holds = true
}

// release unloads a model that was held. As on other routes, a guest unloads none that other clients have used.
func (r *reranking) release() {
	if !r.holds {
		return
	}

	mayUnload := r.Guest == "" || r.e.status(keyOf(r.held)).OnlyUsedBy == r.Guest
	if mayUnload {
		_ = r.e.Unload(context.WithoutCancel(r.ctx), r.held.Name)
	}
}

// isUnloadedAtOnce reports whether Ollama runs with OLLAMA_KEEP_ALIVE=0, and nobody has asked to keep the model.
func (r *reranking) isUnloadedAtOnce() bool {
	loaded, _ := r.e.main().RunnerOf(r.Request.Key())
	return r.e.unloadsAtOnce(keyOf(r.held), loaded)
}
