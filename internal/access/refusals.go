package access

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Next steps that several refusals share.
const (
	newKeyHint       = "an admin can create a new one with `ollamamax key create --name NAME`"
	allModelsKeyHint = "an admin can create a key for all models with `ollamamax key create --name NAME`"
)

// refuseStranger refuses a request without a valid key. otherWay ends the hint for a request without any key.
func (g *Guard) refuseStranger(w http.ResponseWriter, r *http.Request, refuse Refuse, err error, otherWay string) {
	hasCredential := !errors.Is(err, errRefused) || len(r.Header["Authorization"])+len(r.Header["X-Api-Key"]) > 0
	if hasCredential && g.wrong.tooMany(r.RemoteAddr, time.Now()) {
		w.Header().Set("Retry-After", strconv.Itoa(int(wrongKeyEvery.Seconds())))
		refuse(w, r, http.StatusTooManyRequests, "too many invalid API keys came from this address", "a valid key works immediately")
		return
	}
	status, hint := http.StatusUnauthorized, createKeyHint(r)+", and send it as Authorization: Bearer KEY"
	if strings.HasPrefix(r.UserAgent(), "ollama/") {
		status = http.StatusForbidden // on a 401 the ollama command asks the user to sign in at ollama.com, and hides our message
		hint = createKeyHint(r) + ", and " + keyInURLHint(r)
	} else {
		w.Header().Set("WWW-Authenticate", cluster.KeyChallenge)
	}
	hint += otherWay
	var known *identityError
	if errors.As(err, &known) {
		hint = known.hint
	}
	refuse(w, r, status, err.Error(), hint)
}

// createKeyHint says how to get an API key. A caller on the node's own machine is probably its owner, who expects to pull and delete
// models as before the node was exposed.
func createKeyHint(r *http.Request) string {
	if fromThisMachine(r) {
		return "create one with `ollamamax key create --name me --role operator`"
	}
	return "have an admin create one with `ollamamax key create --name NAME`"
}

// keyInURLHint says how the ollama command, which has no setting for an API key, can send one.
func keyInURLHint(r *http.Request) string {
	if throughProxy(r) { // the proxy may change the scheme, the host and the path
		return "append " + keyPath + "KEY to OLLAMA_HOST"
	}
	scheme := "http://"
	if r.TLS != nil {
		scheme = "https://"
	}
	return "set OLLAMA_HOST=" + scheme + r.Host + keyPath + "KEY"
}

// higherRoleHint tells a caller whose role is too low what to do. `ollama run` pulls a missing model by itself, so for pulls the hint
// also names the command that lists the existing models.
func higherRoleHint(pattern string, who cluster.Caller, need cluster.UserRole) string {
	hint := "an admin can create a key with `ollamamax key create --name NAME --role " + string(need) + "`"
	if who.User != "" {
		hint = "an admin can grant it with `ollamamax key change " + who.Key + " --role " + string(need) + "`"
	}
	if pattern == "/api/pull" {
		return "`ollama list` shows the models that you can use. To pull others, " + hint
	}
	return hint
}

func nameOf(c cluster.Caller) string {
	if c.User == "" {
		return "this API key"
	}
	return c.User
}
