package engine

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// Engines quote their credentials in errors. They are masked here, where a response enters the node, so that no client, log, translation
// or other node gets them. What a model has generated is never changed.

// secrets are an engine's credentials in each spelling that it may quote, the longest first.
type secrets []string

// secrets returns the API key, and the credentials in the engine's URL.
func (e *Engine) secrets() (all secrets) {
	all.add(string(e.cfg.APIKey), "Bearer ")
	if base := e.base.Load(); base != nil {
		if base.User != nil {
			password, _ := base.User.Password()
			all.add(cmp.Or(password, base.User.Username()), ":")
			all.add(base64.StdEncoding.EncodeToString([]byte(base.User.Username()+":"+password)), "Basic ")
		}
		for _, part := range urlToken.FindAllString(base.Path, -1) {
			all.add(strings.TrimLeft(part, "/"), "/")
		}
	}
	slices.SortFunc(all, func(a, b string) int { return cmp.Or(len(b)-len(a), strings.Compare(a, b)) })
	return slices.Compact(all)
}

// add adds a secret. A placeholder such as "token" or "1" also occurs in ordinary errors, so it counts only after its prefix.
func (s *secrets) add(secret, prefix string) {
	if secret == "" {
		return
	}
	isWord := !strings.ContainsFunc(secret, func(r rune) bool { return !unicode.IsLetter(r) })
	if len(secret) < 4 || len(secret) < 8 && isWord {
		secret = prefix + secret
	}
	quoted, _ := json.Marshal(secret) // a string always marshals
	inJSON := string(quoted[1 : len(quoted)-1])
	*s = append(*s, secret, inJSON, strings.ReplaceAll(secret, "/", `\/`), url.QueryEscape(secret))
}

// mask overwrites the secrets in a text with asterisks. The length stays, so a Content-Length remains true.
func (s secrets) mask(text []byte) []byte {
	for _, secret := range s {
		if bytes.Contains(text, []byte(secret)) {
			copy(text, bytes.ReplaceAll(text, []byte(secret), bytes.Repeat([]byte("*"), len(secret))))
		}
	}
	return text
}

// unfinished returns how many bytes at the end of a text may be the beginning of a secret.
func (s secrets) unfinished(text []byte) (longest int) {
	for _, secret := range s {
		for n := min(len(secret)-1, len(text)); n > longest; n-- {
			if string(text[len(text)-n:]) == secret[:n] {
				longest = n
			}
		}
	}
	return longest
}

// sendMasked sends a request, and masks the engine's credentials in the headers and errors of the response.
func (e *Engine) sendMasked(r *http.Request) (*http.Response, error) {
	secrets := e.secrets()
	if len(secrets) == 0 {
		return e.sendAndLearn(r)
	}
	r.Header.Del("Accept-Encoding") // a compressed error could not be searched
	resp, err := e.sendAndLearn(r)
	if err != nil {
		if masked := string(secrets.mask([]byte(err.Error()))); masked != err.Error() { // it quotes a malformed response
			err = errors.New(masked)
		}
		return nil, err
	}
	for name, values := range resp.Header {
		if name == "Content-Type" || name == "Content-Length" {
			continue
		}
		for i, value := range values {
			values[i] = string(secrets.mask([]byte(value)))
		}
	}
	resp.Body = &maskedBody{ReadCloser: resp.Body, secrets: secrets, failed: resp.StatusCode >= http.StatusMultipleChoices}
	return resp, nil
}

// maskedBody passes a response on as it arrives until an error begins in it, and masks secrets from there on.
type maskedBody struct {
	io.ReadCloser
	secrets secrets
	seam    []byte // the last bytes read, because the beginning of an error may span two reads
	failed  bool
	held    []byte // read and masked, but not passed on yet
	ready   int    // how many of these bytes cannot be the beginning of a secret
	err     error  // of the last read
}

func (b *maskedBody) Read(p []byte) (int, error) {
	for len(p) > 0 && b.ready == 0 && b.err == nil {
		n, err := b.ReadCloser.Read(p)
		b.failed = b.failed || b.errorBegins(p[:n])
		if !b.failed {
			return n, err
		}
		b.held, b.err = b.secrets.mask(append(b.held, p[:n]...)), err
		b.ready = len(b.held)
		if err == nil {
			b.ready -= b.secrets.unfinished(b.held)
		}
	}
	n := copy(p, b.held[:b.ready])
	b.held, b.ready = b.held[n:], b.ready-n
	if len(b.held) > 0 {
		return n, nil
	}
	return n, b.err
}

// errorStart matches where an error begins in a response with status 200: a field "error" with a value, a type "error", or such an event.
var errorStart = regexp.MustCompile(`"error"\s*(:\s*[^\sn]|[,}])|event: ?error|\nerror:`)

const seamLength = 32

func (b *maskedBody) errorBegins(p []byte) bool {
	has := func(text []byte) bool { return bytes.Contains(text, []byte("error")) && errorStart.Match(text) }
	b.seam = append(b.seam, p[:min(len(p), seamLength)]...)
	found := has(b.seam) || has(p)
	last := b.seam
	if len(p) > seamLength {
		last = p
	}
	b.seam = append(b.seam[:0], last[max(0, len(last)-seamLength):]...)
	return found
}
