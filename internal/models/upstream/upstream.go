// Package upstream downloads manifests and ranges of blobs from public registries, such as Ollama's own.
//
// It stores nothing, and the caller must verify the blobs. If a read fails or stalls, it continues where it stopped, a few
// times. So an error of this package is final, and says which registry did what. All downloads share a limit on the connections to a
// registry, and obey its Retry-After together (throttle.go).
//
// It uses TLS unless the model's name or the configuration says http. It never sends a password, and sends a registry's token to no other
// host.
//
// Start reading at Client.Remote and Blob.Open.
package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// Config configures the downloads.
type Config struct {
	// Mirror is the URL of the registry for names without a host. It may begin with http://. Default: Ollama's own registry.
	Mirror string `yaml:"mirror"`
	// Stall is how long a registry may send nothing before the request is sent again. Default 30s.
	Stall time.Duration `yaml:"stall"`
}

// Default returns the default configuration.
func Default() Config {
	return Config{Mirror: "https://" + manifest.DefaultHost, Stall: 30 * time.Second}
}

// Validate returns an error that tells an operator what to change.
func (c Config) Validate() error {
	if u, err := url.Parse(c.Mirror); err != nil || u.Host == "" || u.User != nil || (u.Scheme != "http" && u.Scheme != "https") {
		return fmt.Errorf("models.mirror is %q: use a URL such as %s", c.Mirror, Default().Mirror)
	}
	if c.Stall <= 0 {
		return fmt.Errorf("models.stall is %v: use a duration such as 30s", c.Stall)
	}
	return nil
}

const (
	maxAttempts = 6                      // without a new byte
	minPause    = 500 * time.Millisecond // between attempts; doubles each time
	maxPause    = 30 * time.Second
)

// A Remote wraps these errors.
var (
	ErrNoModel = errors.New("no such model")
	ErrDenied  = errors.New("registry requires a login")
	// ErrComeBackLater says that the registry's Retry-After is too far away to wait for.
	ErrComeBackLater = errors.New("try again")
	ErrStalled       = errors.New("registry is not responding")
	ErrNoRanges      = errors.New("registry does not support range requests")
)

// Client downloads from registries. It is safe for concurrent use.
type Client struct {
	cfg      Config
	mirror   *url.URL
	http     *http.Client
	throttle throttle
}

// New returns a Client that sends its requests with transport.
func New(cfg Config, transport http.RoundTripper) (*Client, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	mirror, err := url.Parse(cfg.Mirror)
	if err != nil {
		return nil, fmt.Errorf("parse models.mirror: %w", err)
	}
	return &Client{
		cfg:      cfg,
		mirror:   mirror,
		http:     &http.Client{Transport: transport, CheckRedirect: checkRedirect},
		throttle: throttle{hosts: map[string]*hostLoad{}},
	}, nil
}

// checkRedirect allows redirects, except from https to http.
func checkRedirect(req *http.Request, via []*http.Request) error {
	if len(via) >= 10 {
		return errors.New("registry redirects more than 10 times")
	}
	if via[len(via)-1].URL.Scheme == "https" && req.URL.Scheme != "https" {
		return errors.New("registry redirects from https to http")
	}
	return nil
}

// Remote is a model at a registry.
type Remote struct {
	client *Client
	name   manifest.Name
	base   *url.URL

	mu    sync.Mutex
	token string
}

// Remote returns the model with the given name. It sends no request.
func (c *Client) Remote(name manifest.Name) *Remote {
	base := c.mirror
	if !strings.EqualFold(name.Host, manifest.DefaultHost) {
		base = &url.URL{Scheme: "https", Host: name.Host}
		if name.Plain {
			base.Scheme = "http"
		}
	}
	return &Remote{client: c, name: name, base: base.JoinPath("v2", name.Namespace, name.Model)}
}

// ForEngine returns the name under which an Ollama finds a model at the registry that this Client asks. That is another name if there is a
// mirror. It returns false if no name can express the mirror's URL.
func (c *Client) ForEngine(name manifest.Name) (manifest.Name, bool) {
	if !c.Mirrors(name) {
		return name, true
	}
	name.Host, name.Plain = c.mirror.Host, c.mirror.Scheme == "http"
	_, err := manifest.ParseName(name.String())
	return name, err == nil && strings.Trim(c.mirror.Path, "/") == "" && c.mirror.RawQuery == ""
}

// Mirrors reports whether a mirror stands for the registry of the name.
func (c *Client) Mirrors(name manifest.Name) bool {
	return strings.EqualFold(name.Host, manifest.DefaultHost) && strings.TrimSuffix(c.cfg.Mirror, "/") != Default().Mirror
}

// Manifest returns the bytes that the name stands for: a valid manifest, or a list of variants. It asks as Ollama 0.40 does.
func (r *Remote) Manifest(ctx context.Context) ([]byte, error) {
	return r.manifest(ctx, manifest.ListMediaType+", "+manifest.MediaType)
}

func (r *Remote) manifest(ctx context.Context, accept string) ([]byte, error) {
	data, err := r.document(ctx, r.base.JoinPath("manifests", r.name.Tag), accept)
	if _, isList := manifest.ParseList(data); err == nil && !isList {
		_, err = manifest.Parse(data)
	}
	if err != nil {
		return nil, fmt.Errorf("read manifest of %s from %s: %w", r.name, r.base.Host, err)
	}
	return data, nil
}

// document reads a manifest or a list, and at most one byte beyond their limit.
func (r *Remote) document(ctx context.Context, at *url.URL, accept string) (data []byte, err error) {
	err = r.retry(ctx, func() error {
		if err := r.client.throttle.wait(ctx, r.base.Host); err != nil {
			return err
		}
		resp, err := r.get(ctx, at, http.Header{"Accept": {accept}})
		if unreachable := new(net.OpError); errors.As(err, &unreachable) && unreachable.Op == "dial" {
			return finalError{err} // a user waits for the result, and may have no internet
		}
		if err != nil {
			return err
		}
		defer resp.Close()
		if resp.StatusCode != http.StatusOK {
			return r.statusError(resp)
		}
		data, err = io.ReadAll(io.LimitReader(resp, manifest.MaxSize+1))
		return err
	})
	return data, err
}

// retry calls try until it succeeds, returns a final error, or has failed maxAttempts times.
func (r *Remote) retry(ctx context.Context, try func() error) error {
	pause := minPause
	for failed := 1; ; failed++ {
		err := try()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err == nil || isFinal(err) {
			return err
		}
		if failed >= maxAttempts {
			return fmt.Errorf("failed %d times: %w", failed, err)
		}
		timer := time.NewTimer(pause/2 + rand.N(pause/2))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return fmt.Errorf("%w; previous error: %v", context.Cause(ctx), err)
		}
		pause = min(2*pause, maxPause)
	}
}

// StatusError is a response with an unexpected status.
type StatusError struct {
	Status int
	Text   string // the beginning of the body
}

func (e *StatusError) Error() string {
	text := fmt.Sprintf("registry responded with %d %s", e.Status, http.StatusText(e.Status))
	if e.Text != "" {
		text += ": " + e.Text
	}
	return text
}

// Is maps the status to ErrNoModel or ErrDenied.
func (e *StatusError) Is(target error) bool {
	switch target {
	case ErrNoModel:
		return e.Status == http.StatusNotFound
	case ErrDenied:
		return e.Status == http.StatusUnauthorized || e.Status == http.StatusForbidden
	}
	return false
}

// finalError is an error that a retry cannot fix.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

func isFinal(err error) bool {
	if errors.As(err, new(finalError)) {
		return true
	}
	var status *StatusError
	if errors.As(err, &status) {
		return status.Status < 500 && status.Status != http.StatusTooManyRequests && status.Status != http.StatusRequestTimeout
	}
	return false
}

// statusError returns the error of a response. If the response has a Retry-After, all requests to the registry wait.
func (r *Remote) statusError(resp *response) error {
	text, _ := io.ReadAll(io.LimitReader(resp, 512)) // if this fails, the status is enough
	err := &StatusError{Status: resp.StatusCode, Text: printable(string(text))}
	if !isFinal(err) {
		r.client.throttle.pause(r.base.Host, retryAfter(resp.Header), err)
	}
	return err
}

// printable joins a text to one short line without control characters.
func printable(text string) string {
	words := strings.FieldsFunc(text, func(c rune) bool { return c < ' ' || c == 0x7f || c == 0xfffd })
	return plaintext.Line(strings.Join(words, " "))
}
