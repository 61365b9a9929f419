package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
)

const maxRedirects = 10

// checkRedirect allows a redirect after so many earlier ones, except from https to http.
func checkRedirect(from, to *url.URL, earlier int) error {
	if earlier >= maxRedirects {
		return finalError{fmt.Errorf("registry redirects more than %d times", maxRedirects)}
	}
	if from.Scheme == "https" && to.Scheme != "https" {
		return finalError{errors.New("registry redirects from https to http")}
	}
	return nil
}

// getRange requests a range at a URL, follows its redirects, and remembers where they end.
//
// Hugging Face signs a URL for the one Range that it was asked for. So a URL that redirects is asked again without the Range, and the URL
// that it names then works for all ranges. The Range is tried first, because the last URL would otherwise send the whole blob.
// IsWhole says that the range is the whole blob, which saves the second request.
func (b *Blob) getRange(ctx context.Context, at *url.URL, byteRange string, isWhole bool) (*response, error) {
	for redirects := 0; ; redirects++ {
		resp, err := b.getOnce(ctx, at, http.Header{"Range": {byteRange}})
		if err == nil && isRedirect(resp) && !isWhole {
			resp.Close()
			resp, err = b.getOnce(ctx, at, http.Header{})
		}
		if err != nil {
			return nil, err
		}
		if !isRedirect(resp) {
			if redirects > 0 {
				b.location.Store(at)
			}
			return resp, nil
		}

		resp.Close()
		next, err := at.Parse(resp.Header.Get("Location"))
		if err != nil {
			return nil, finalError{errors.New("registry redirects to an invalid URL")}
		}
		if err := checkRedirect(at, next, redirects); err != nil {
			return nil, err
		}
		at = next
	}
}

// getOnce returns a response with the blob or a redirect. Only the registry itself gets its token.
func (b *Blob) getOnce(ctx context.Context, at *url.URL, header http.Header) (*response, error) {
	r := b.remote
	get := r.request
	if at.Host == r.base.Host {
		get = r.get
	}
	resp, err := get(ctx, r.client.direct, at, header)
	if err != nil {
		return nil, err
	}

	hasBlob := resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusPartialContent
	if hasBlob || isRedirect(resp) {
		return resp, nil
	}
	defer resp.Close()
	return nil, r.statusError(resp)
}

func isRedirect(resp *response) bool {
	return resp.StatusCode/100 == 3 && resp.Header.Get("Location") != ""
}
