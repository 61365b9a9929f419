package gateway

import (
	"cmp"
	"io"
	"net/http"
	"strconv"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// gainsOf returns what a finished request has gained over Ollama alone. In doubt it has gained nothing.
func (g *Gateway) gainsOf(x *exchange, e *api.HistoryEntry) (gains api.Gains) {
	at := x.progress.target.Load()
	onlyLoaded := x.phases.request != nil && x.phases.request.Loads
	hasResponse := at != nil && e.Result == api.ResultDone && !onlyLoaded
	if !hasResponse || x.isSelfTest() || x.failoverStep() == stepPrepare {
		return gains
	}

	// After the loss of an entry node, the prompt also holds the response so far, so its own length is unknown.
	hasLostEntryNode := x.failoverStep() == stepResume
	if x.wasTooLong.Load() && x.phases.isWhole && !hasLostEntryNode {
		gains.LongPrompts = 1
	}
	gains.SavedTokens = int64(min(x.phases.savedTokens, int(e.PromptTokens)))
	if e.FailedNode != "" || hasLostEntryNode {
		gains.Failovers = 1
	}

	ranInCluster := !at.IsFallback() && !cluster.CloudModel(e.Model)
	if ranInCluster && at.Node.ID != g.deps.View().Self {
		gains.OtherNodes = 1
	}
	return gains
}

// trailerTokens returns the number in local.TokensTrailer, or 0.
func (a *attempt) trailerTokens() int {
	if a.err != io.EOF || a.resp == nil || len(a.resp.Trailer) == 0 {
		return 0
	}
	tokens, _ := strconv.Atoi(a.resp.Trailer.Get(local.TokensTrailer))
	return tokens
}

// savedTokens returns the number in local.SavedTrailer, or 0. Another node sends it as a header if it has the whole response at once.
func (a *attempt) savedTokens() int {
	if a.err != io.EOF || a.resp == nil {
		return 0
	}
	tokens, _ := strconv.Atoi(cmp.Or(a.resp.Trailer.Get(local.SavedTrailer), a.resp.Header.Get(local.SavedTrailer)))
	return max(tokens, 0)
}

// passSavedTokens passes local.SavedTrailer on to the entry node. keyPrefix is http.TrailerPrefix once the headers have been sent.
func (x *exchange) passSavedTokens(a *attempt, keyPrefix string) {
	if tokens := a.savedTokens(); tokens > 0 && x.isFromPeer {
		x.w.Header().Set(keyPrefix+local.SavedTrailer, strconv.Itoa(tokens))
	}
}

// passTrailerTokens passes the counts that come after a response's body on to the entry node, or to the history.
func (x *exchange) passTrailerTokens(a *attempt) {
	if tokens := a.trailerTokens(); tokens > 0 && x.isFromPeer {
		x.w.Header().Set(http.TrailerPrefix+local.TokensTrailer, strconv.Itoa(tokens))
	}
	x.passSavedTokens(a, http.TrailerPrefix)
	x.phases.savedTokens = a.savedTokens()
}
