package api

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/netx"
)

const (
	maxResponse = 64 << 20 // bytes
	maxRecord   = 1 << 20  // bytes in one record of a stream, or in an error
)

// longMembers are the JSON members that contain a join token, and so must not be shortened.
var longMembers = []string{"token", "command"}

// Client sends requests to the operators' API of one node. Responses quote engines and users, and the node may not have
// checked those texts. So the client makes each string of a response one short line that is safe to print: see plaintext.JSON.
type Client struct {
	base  string
	token string
	http  *http.Client
	exact bool // see Exact
}

// Base parses the address of a node and adds what users leave out: "mini" means http://mini:11435.
func Base(text string) (*url.URL, error) {
	lacksScheme := !strings.Contains(text, "://")
	if lacksScheme {
		text = "http://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return nil, fmt.Errorf("--api is %q: write it like http://127.0.0.1:11435", text)
	}

	if lacksScheme && u.Port() == "" {
		u.Host += ":11435"
	}
	u.Host = strings.ToLower(u.Host)
	return u, nil
}

// NewClient returns a client for the node at base, such as http://127.0.0.1:11435. The token may be empty. The timeout limits each
// request except a Stream.
func NewClient(base, token string, timeout time.Duration) (*Client, error) {
	return NewClientOn(netx.System{}, base, token, timeout)
}

// NewClientOn is NewClient on a given network.
func NewClientOn(n netx.Network, base, token string, timeout time.Duration) (*Client, error) {
	u, err := Base(base)
	if err != nil {
		return nil, err
	}

	c := &http.Client{Transport: netx.DefaultTransport(n), Timeout: timeout}
	if u.Scheme == "https" && isLoopback(u.Hostname()) {
		// Loopback needs no verification, and the certificate has other names.
		c.Transport = &http.Transport{DialContext: n.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	}
	return &Client{base: strings.TrimSuffix(u.String(), "/"), token: token, http: c}, nil
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// NewClientThrough returns a client that uses a given transport. Base is a complete URL without a slash at its end.
func NewClientThrough(transport http.RoundTripper, base, token string, timeout time.Duration) *Client {
	return &Client{base: base, token: token, http: &http.Client{Transport: transport, Timeout: timeout}}
}

// WithToken returns a client that shares the connections of c, and sends another token.
func (c *Client) WithToken(token string) *Client {
	return &Client{base: c.base, token: token, http: c.http, exact: c.exact}
}

// Exact returns a client that does not shorten or clean the strings in responses. It is for output that goes to programs and files. Such
// a response is safe to print only as JSON.
func (c *Client) Exact() *Client {
	return &Client{base: c.base, token: c.token, http: c.http, exact: true}
}

// printable returns a response or a record in the form that the client gives to its caller.
func (c *Client) printable(data []byte) []byte {
	if c.exact {
		return plaintext.EscapeJSON(data)
	}
	return plaintext.JSON(data, longMembers...)
}

// Do sends a request and returns the body of the response. If the status is 400 or more, the error is an *Error where the body has one.
func (c *Client) Do(ctx context.Context, method, path string, body any) ([]byte, error) {
	resp, err := c.send(ctx, c.http, method, path, body)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	response, err := bounded.ReadAll(resp.Body, maxResponse)
	if err != nil {
		return nil, fmt.Errorf("read response of %s: %w", c.base, err)
	}
	return c.printable(response), nil
}

// Stream sends a request and calls f with each line of the response. f must not keep the line. Stream returns when the response ends, when
// a line is an error, or when f returns an error. It has no time limit but ctx.
func (c *Client) Stream(ctx context.Context, method, path string, body any, f func(record []byte) error) error {
	resp, err := c.send(ctx, &http.Client{Transport: c.http.Transport}, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, maxRecord)
	for lines.Scan() {
		if len(lines.Bytes()) == 0 {
			continue
		}
		if err := errorIn(lines.Bytes()); err != nil {
			return err
		}
		if err := f(c.printable(lines.Bytes())); err != nil {
			return err
		}
	}

	if err := lines.Err(); err != nil {
		return fmt.Errorf("read response of %s: %w", c.base, err)
	}
	return nil
}

// send sends a request and returns the response. It turns a status of 400 or more into an error.
func (c *Client) send(ctx context.Context, client *http.Client, method, path string, body any) (*http.Response, error) {
	var reader io.Reader
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return nil, fmt.Errorf("encode request: %w", err)
		}
		reader = strings.NewReader(string(data))
	}

	r, err := http.NewRequestWithContext(ctx, method, c.base+path, reader)
	if err != nil {
		return nil, fmt.Errorf("make request: %w", err)
	}
	if body != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	if c.token != "" {
		r.Header.Set("Authorization", "Bearer "+c.token)
	}

	resp, err := client.Do(r)
	if err != nil {
		return nil, c.connectionError(r.URL.Hostname(), err)
	}
	if resp.StatusCode >= http.StatusBadRequest {
		defer resp.Body.Close()
		return nil, c.statusError(path, resp)
	}
	return resp, nil
}

// connectionError adds advice to the error of a request that got no response.
func (c *Client) connectionError(host string, err error) error {
	// The outer error only repeats the method and the URL.
	cause := errors.Unwrap(err)

	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("this machine does not trust the certificate of %s: "+
			"copy tls.crt from the data directory there, and set SSL_CERT_FILE to it (%w)", c.base, cause)
	}

	var netErr net.Error
	var socketErr *net.OpError
	timedOut := errors.As(err, &netErr) && netErr.Timeout()
	socketFailed := errors.As(err, &socketErr)

	var advice string
	switch {
	case timedOut && !socketFailed:
		// The node has accepted the connection, but has not responded.
		advice = "the node may still be starting: check its log"
	case isLoopback(host):
		advice = "is OllamaMax running? `ollamamax doctor` finds the cause"
	default:
		advice = "is the name right, and is that node exposed with --listen :11435?"
	}
	return fmt.Errorf("no response from %s: %s (%w)", c.base, advice, cause)
}

// statusError returns the error for a response with a status of 400 or more.
func (c *Client) statusError(path string, resp *http.Response) error {
	response, err := io.ReadAll(io.LimitReader(resp.Body, maxRecord))
	if err != nil {
		return fmt.Errorf("read response of %s: %w", c.base, err)
	}

	if err := errorIn(response); err != nil {
		var apiError *Error
		needsKey := errors.As(err, &apiError) && apiError.Code == CodeNoKey
		if needsKey && c.token == "" {
			apiError.Message = c.base + " needs an API key"
			apiError.Hint = noKeyHint
		}
		return err
	}

	if strings.Contains(string(response), "HTTP request to an HTTPS server") {
		return fmt.Errorf("%s uses HTTPS: write --api %s", c.base, strings.Replace(c.base, "http://", "https://", 1))
	}
	return fmt.Errorf("ask %s for %s: status %d: %.200s", c.base, path, resp.StatusCode, plaintext.Line(string(response)))
}

const noKeyHint = "pass yours with --token or $OLLAMAMAX_TOKEN. On the node's own machine you need none if you run this with sudo " +
	"(on Windows: as administrator), or as the user who installed OllamaMax"

// errorIn returns the error that a body contains, or nil. It understands this API's format, and Ollama's, which the clients' routes use.
func errorIn(body []byte) error {
	var ownFormat ErrorBody
	if err := json.Unmarshal(body, &ownFormat); err == nil {
		e := ownFormat.Error
		if e == nil || e.Message == "" {
			return nil
		}

		// The message is not cut to one line, because it may list several mistakes in the settings.
		return &Error{
			Code:    e.Code,
			Message: plaintext.Message(e.Message),
			Hint:    plaintext.Line(e.Hint),
			Origin:  plaintext.Line(e.Origin),

			LastReplicas: e.LastReplicas,
		}
	}

	var ollamaFormat struct {
		Error string `json:"error"`
	}
	if err := json.Unmarshal(body, &ollamaFormat); err == nil && ollamaFormat.Error != "" {
		return &Error{Message: plaintext.Line(ollamaFormat.Error)}
	}
	return nil
}

// Get sends a GET request and decodes the response into v.
func (c *Client) Get(ctx context.Context, path string, v any) error {
	return c.Call(ctx, http.MethodGet, path, nil, v)
}

// Call sends a request and decodes the response into v.
func (c *Client) Call(ctx context.Context, method, path string, body, v any) error {
	response, err := c.Do(ctx, method, path, body)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(response, v); err != nil {
		return fmt.Errorf("read response of %s: %w: is it an OllamaMax node?", c.base, err)
	}
	return nil
}
