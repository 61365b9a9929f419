package access

import (
	"cmp"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Note records a change or a refused request, with the status of the response. what describes the change if the path does not.
type Note func(r *http.Request, what string, status int, refused bool)

// Guard serves all routes of the API. It identifies the caller of each request, and refuses callers whose role is too low for the route.
type Guard struct {
	cfg      GuardConfig
	sessions Sessions
	state    func() *cluster.State
	machine  []byte // hash of the secret that commands on this machine use
	note     Note
	codes    codes
	wrong    wrongKeys
	posts    atomic.Int64
	mux      *http.ServeMux
}

// NewGuard returns a guard without routes. A request with machineSecret comes from an administrator: the commands on this machine send it.
func NewGuard(cfg GuardConfig, sessions Sessions, machineSecret string, state func() *cluster.State, note Note) *Guard {
	return &Guard{
		cfg: cfg, sessions: sessions, state: state, note: note, machine: cluster.HashSecret(machineSecret), mux: http.NewServeMux(),
	}
}

// NewCode returns a code with which a browser can sign in as a caller, once, within a minute.
func (g *Guard) NewCode(who cluster.Caller) string { return g.codes.issue(who) }

// Posts returns how many POST requests the guard has let in, except on routes for everybody. They keep a machine awake.
func (g *Guard) Posts() int64 { return g.posts.Load() }

// ServeHTTP serves the registered routes.
func (g *Guard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for part := range strings.SplitSeq(r.URL.Path, "/") {
		if part == "." || part == ".." { // an engine might take this path for another route
			http.Error(w, "the path contains . or ..: write it without them", http.StatusBadRequest)
			return
		}
	}
	escapeSlashes(r)
	g.mux.ServeHTTP(w, r)
}

// Refuse sends the response to a refused request, in the format that the route's clients understand.
type Refuse func(w http.ResponseWriter, r *http.Request, status int, message, hint string)

// Routes registers routes that share one format for refusals.
type Routes struct {
	guard  *Guard
	refuse Refuse
}

// Routes returns a Routes for routes that refuse requests with this function.
func (g *Guard) Routes(refuse Refuse) Routes {
	return Routes{g, func(w http.ResponseWriter, r *http.Request, status int, message, hint string) {
		g.note(r, "", status, true)
		refuse(w, r, status, message, hint)
	}}
}

// HandleFunc does the same as Handle, for a function.
func (rs Routes) HandleFunc(pattern string, serve func(http.ResponseWriter, *http.Request)) {
	rs.Handle(pattern, http.HandlerFunc(serve))
}

// Handle registers a route, as http.ServeMux does. It panics if the route is not in Permissions.
func (rs Routes) Handle(pattern string, next http.Handler) {
	g := rs.guard
	need, known := Permissions[pattern]
	if !known {
		panic("access: add the route to Permissions: " + pattern)
	}
	if need != cluster.RoleViewer && need != cluster.RoleUser {
		next = g.recordChanges(need, next)
	}
	if need == everybody {
		g.mux.Handle(pattern, g.keyedIfForeign(next))
		return
	}
	own := ownRoute(pattern[strings.IndexByte(pattern, '/'):]) && need != cluster.RoleUser // prompts under /api/v1 count as Ollama's routes
	g.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		byCookie := r.URL.Path == api.RefreshPath && r.Header["Authorization"] == nil && r.Header["X-Api-Key"] == nil
		caller, err := g.identify(r)
		keyless, foreign := errors.Is(err, errRefused), foreignRefusal(r)
		if !keyless {
			for _, header := range credentialHeaders {
				delete(r.Header, header) // engines must not see our keys
			}
		}
		// A caller who sends a key gets only its rights, also where no key is needed, and none if it is revoked.
		// The cookie of an ended session must not lock a browser out of the web UI, and it gets no new session anyway.
		endedSession := err != nil && byCookie
		free := foreign == "" && (keyless || endedSession) && g.cfg.roleWithoutKey(r, own).Includes(need)
		allowed := err == nil && caller.Role.Includes(need)
		switch {
		case err == nil:
			r = r.WithContext(cluster.WithCaller(r.Context(), caller))
		case free && own && g.cfg.trusts(r):
			r = r.WithContext(cluster.WithCaller(r.Context(), cluster.Caller{Trusted: true}))
		}
		switch {
		case allowed && caller.Restricted() && !forRestrictedKeys[pattern]:
			rs.refuse(w, r, http.StatusForbidden,
				"the API key of "+caller.User+" is for some models only, and this route needs access to all",
				allModelsKeyHint)
		case allowed, free:
			if r.Method == http.MethodPost {
				g.posts.Add(1)
			}
			next.ServeHTTP(w, r)
		case err == nil:
			message := "this needs the role " + string(need) + ", but " + nameOf(caller) + " has the role " + string(caller.Role)
			rs.refuse(w, r, http.StatusForbidden, message, higherRoleHint(pattern, caller, need))
		case keyless && foreign != "":
			http.Error(w, foreign, http.StatusForbidden)
		default:
			g.refuseStranger(w, r, rs.refuse, err, g.cfg.otherWay(r, own, need))
		}
	})
}

// recordChanges records each request that changes something, with its caller and the status of the response.
func (g *Guard) recordChanges(need cluster.UserRole, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet || r.Method == http.MethodHead {
			next.ServeHTTP(w, r)
			return
		}
		seen := &statusWriter{ResponseWriter: w, status: http.StatusOK}
		what := ""
		next.ServeHTTP(seen, r.WithContext(cluster.WithNote(r.Context(), &what)))
		g.note(r, what, seen.status, need == everybody && seen.status >= http.StatusBadRequest)
	})
}

// statusWriter records the status of a response.
type statusWriter struct {
	http.ResponseWriter
	status int
}

func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// credentialHeaders are the headers with keys. Anthropic's clients use X-Api-Key, all others Authorization.
var credentialHeaders = [...]string{"Authorization", "X-Api-Key"}

// maxCredential is the most bytes of a key, session or signature. A signature with the largest RSA key has 5.6 KB.
const maxCredential = 8 << 10

// errRefused means that a request has no key of this cluster. Programs that insist on a key often send some other text; this counts as no
// key.
var errRefused = errors.New("this request needs an API key of this cluster")

// identityError says why a key is refused, and what to do.
type identityError struct {
	err  error
	hint string
}

func (e *identityError) Error() string { return e.err.Error() }
func (e *identityError) Unwrap() error { return e.err }

// identify returns the caller of a request. The error is errRefused if the request has no key of this cluster.
func (g *Guard) identify(r *http.Request) (cluster.Caller, error) {
	err := errRefused
	half := ""
	if r.Header["Authorization"] == nil { // browsers cannot set this header for WebSockets, and pages have no token after a reload
		if session := socketSession(r); session != "" {
			r.Header["Authorization"] = []string{session}
		} else if cookie, err := r.Cookie(api.SessionCookie); err == nil && r.URL.Path == api.RefreshPath {
			r.Header["Authorization"], half = []string{cookie.Value}, cmp.Or(r.Header.Get(api.HalfHeader), "none")
		}
	}
	for _, header := range credentialHeaders {
		values := r.Header[header]
		if len(values) == 0 {
			continue
		}
		if len(values) > 1 {
			return cluster.Caller{}, &identityError{
				errors.New("the request has more than one " + header + " header"), "send only one API key",
			}
		}
		if len(values[0]) > maxCredential {
			return cluster.Caller{}, &identityError{
				fmt.Errorf("the header %s is longer than %d bytes", header, maxCredential), "send only one API key",
			}
		}
		text := strings.TrimSpace(values[0])
		if scheme, rest, ok := strings.Cut(text, " "); ok && strings.EqualFold(scheme, "Bearer") {
			text = strings.TrimSpace(rest)
		}
		var caller cluster.Caller
		switch {
		case strings.HasPrefix(text, cluster.KeyPrefix):
			caller, err = g.bearer(text)
		case strings.HasPrefix(text, cluster.TokenPrefix):
			return cluster.Caller{}, &identityError{
				errors.New("this is a join token, not an API key"), "an API key begins with " + cluster.KeyPrefix,
			}
		case strings.HasPrefix(text, sshPrefix):
			caller, err = g.signer(r, text)
		case strings.HasPrefix(text, sessionPrefix):
			caller, err = g.sessions.caller(text, half, g.state(), time.Now())
		default:
			continue
		}
		if !errors.Is(err, errRefused) {
			return caller, err
		}
	}
	return cluster.Caller{}, err
}

// bearer returns the caller for a secret key, a code, or the secret of this machine.
func (g *Guard) bearer(text string) (cluster.Caller, error) {
	hash := cluster.HashSecret(text)
	if subtle.ConstantTimeCompare(hash, g.machine) == 1 {
		return machine, nil
	}
	if strings.HasPrefix(text, codePrefix) {
		if who, ok := g.codes.use(hash, time.Now()); ok {
			return who, nil
		}
	}
	k, err := g.state().FindKey(hash, time.Now())
	if err == nil && k.Kind == cluster.Invitation {
		return cluster.Caller{}, &identityError{
			errors.New("this is an invitation, not an API key"), "open its link in a browser, which exchanges it for an API key",
		}
	}
	if err == nil && k.Kind != cluster.SecretKey {
		err = cluster.ErrKeyUnknown
	}
	if errors.Is(err, cluster.ErrKeyUnknown) {
		return cluster.Caller{}, &identityError{errors.New("invalid API key: it is mistyped, revoked, or from another cluster"), newKeyHint}
	}
	if err != nil {
		return cluster.Caller{}, &identityError{err, newKeyHint}
	}
	return callerOf(k), nil
}

const machineKey = cluster.MachineKey

// machine is the user who runs this machine.
var machine = cluster.Caller{Key: machineKey, Role: cluster.RoleAdministrator}

// RunsThisMachine reports whether a caller is the user who runs this machine.
func RunsThisMachine(c cluster.Caller) bool { return c.Key == machineKey }

func callerOf(k cluster.Key) cluster.Caller {
	models, barred := cluster.SplitBar(k.Models)
	return cluster.Caller{User: k.User, Key: k.ID, Role: k.Role, Models: models, Limits: k.Limits, NoFallback: barred, Priority: k.Priority}
}
