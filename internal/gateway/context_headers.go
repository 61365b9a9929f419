package gateway

import (
	"cmp"
	"fmt"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// The entry node tells the engine's node what is known about a prompt's length, and learns how the prompt has fitted.

const (
	// lengthHeader carries a local.Length to the engine's node, and fitHeader a local.Fit back. The latter's second number is unused.
	lengthHeader = "X-Ollamamax-Length"
	fitHeader    = "X-Ollamamax-Fit"

	lengthFormat = "%d %d %d"
	fitFormat    = "%d %d %d %t %d %d"
)

func (req *request) withLength(l local.Length) *request {
	d := req.edit()
	d.length = l
	return d.done()
}

// noteFit records what the engine's node has found out. A node that serves another gateway passes it on.
func (a *attempt) noteFit(f local.Fit) {
	a.fit = f
	a.window = cmp.Or(f.Window, a.window)
	a.loading += f.Loading
	if f == (local.Fit{}) {
		return
	}

	if a.x.isFromPeer {
		a.x.w.Header().Set(fitHeader, fmt.Sprintf(fitFormat, f.Window, 0, f.RefusedTokens, f.Whole, f.Loading, f.SentTokens))
	} else {
		a.x.progress.window.Store(int64(f.Window))
	}
}

// readLength reads lengthHeader. It returns the zero value for any other text.
func readLength(text string) (l local.Length) {
	_, err := fmt.Sscanf(text, lengthFormat, &l.Most, &l.Least, &l.IfTooLong)
	if err != nil || l.IfTooLong > local.Refuse {
		return local.Length{}
	}

	l.Most = cluster.BoundedTokens(l.Most)
	l.Least = cluster.BoundedTokens(l.Least)
	return l
}

// readFit reads fitHeader. It returns the zero value for any other text.
func readFit(text string) (f local.Fit) {
	const required = 5 // release 0.11.0 does not send the last value
	read, _ := fmt.Sscanf(text, fitFormat, &f.Window, new(int), &f.RefusedTokens, &f.Whole, &f.Loading, &f.SentTokens)
	if read < required {
		return local.Fit{}
	}

	f.Window = cluster.BoundedTokens(f.Window)
	f.RefusedTokens = cluster.BoundedTokens(f.RefusedTokens)
	f.SentTokens = cluster.BoundedTokens(f.SentTokens)
	f.Loading = min(max(f.Loading, 0), local.LoadTimeout)
	return f
}
