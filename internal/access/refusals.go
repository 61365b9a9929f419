package access

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Next steps that several refusals share.
const (
	newKeyHint       = "an admin can create a new one with `ollamamax key create --name NAME`"
	allModelsKeyHint = "an admin can create a key for all models with `ollamamax key create --name NAME`"
)

// refuseUnidentified refuses a request without a valid key. If the request has no key at all, extraHint is appended to the hint.
func (g *Guard) refuseUnidentified(w http.ResponseWriter, r *http.Request, refuse Refuse, err error, extraHint string) {
	// The guard has already removed a key that looks like one of ours from the headers, so only the error shows that there was one.
	hasCredential := !errors.Is(err, errNoKey) || len(r.Header["Authorization"])+len(r.Header["X-Api-Key"]) > 0
	if hasCredential && g.wrongKeys.tooMany(r.RemoteAddr, time.Now()) {
		w.Header().Set("Retry-After", strconv.Itoa(int(wrongKeyEvery.Seconds())))
		refuse(w, r, http.StatusTooManyRequests, "too many invalid API keys came from this address", "a valid key works immediately")
		return
	}

	status := http.StatusUnauthorized
	hint := createKeyHint(r) + ", and send it as Authorization: Bearer KEY"
	if strings.HasPrefix(r.UserAgent(), "ollama/") {
		// On a 401 the ollama command would ask the user to sign in at ollama.com, and hide our message.
		status = http.StatusForbidden
		hint = createKeyHint(r) + ", and " + keyInURLHint(r)
	} else {
		w.Header().Set("WWW-Authenticate", cluster.KeyChallenge)
	}
	hint += extraHint

	if errors.Is(err, errNoKey) && sendsKeyID(r) {
		err = &identityError{
			errors.New("this looks like the id of an API key, and not like the key itself"),
			"an API key begins with " + cluster.KeyPrefix + ", and is shown only once; " + newKeyHint,
		}
	}
	if specific, ok := errors.AsType[*identityError](err); ok {
		hint = specific.hint
	}
	refuse(w, r, status, err.Error(), hint)
}

// sendsKeyID reports whether a request has the id of an API key in the place of the key. It goes by the form alone, so that a refusal
// does not reveal which ids exist.
func sendsKeyID(r *http.Request) bool {
	return slices.ContainsFunc(credentialHeaders[:], func(header string) bool {
		text, err := readCredential(r, header)
		return err == nil && cluster.LooksLikeKeyID(text)
	})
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
	// A proxy may change the scheme, the host and the path, so the client's URL is unknown.
	if throughProxy(r) {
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
	if pattern == dialect.PullRoute {
		return "`ollama list` shows the models that you can use. To pull others, " + hint
	}
	return hint
}

func nameOf(c cluster.Caller) string { return cmp.Or(c.User, "this API key") }
