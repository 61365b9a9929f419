package engine

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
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
	if base := e.baseURL.Load(); base != nil {
		if base.User != nil {
			password, _ := base.User.Password()
			all.add(cmp.Or(password, base.User.Username()), ":")
			all.add(base64.StdEncoding.EncodeToString([]byte(base.User.Username()+":"+password)), "Basic ")
		}
		for _, part := range urlToken.FindAllString(base.Path, -1) {
			all.add(strings.TrimLeft(part, "/"), "/")
		}
	}
	return all.sorted()
}

// processSecrets is like secrets, but also has the values of engine.env, which a supervised engine may print.
func (e *Engine) processSecrets() secrets {
	all := e.secrets()
	for name, value := range e.cfg.Env {
		all.add(value, name+"=")
	}
	return all.sorted()
}

func (s secrets) sorted() secrets {
	slices.SortFunc(s, func(a, b string) int { return cmp.Or(len(b)-len(a), strings.Compare(a, b)) })
	return slices.Compact(s)
}

// add adds a secret. A placeholder such as "token" or "1" also occurs in ordinary errors, so it counts only after its prefix.
func (s *secrets) add(secret, prefix string) {
	if secret == "" {
		return
	}
	isWord := !strings.ContainsFunc(secret, func(r rune) bool { return !unicode.IsLetter(r) })
	if len(secret) < 4 || (len(secret) < 8 && isWord) {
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

// occurIn reports whether a text contains a secret.
func (s secrets) occurIn(text []byte) bool {
	return slices.ContainsFunc(s, func(secret string) bool { return bytes.Contains(text, []byte(secret)) })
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
	resp.Body = secrets.maskErrors(r.URL.Path, resp)
	return resp, nil
}
