package enginetest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/types/model"
	"golang.org/x/sync/errgroup"
)

func (s *Server) pull(a *response) { s.transfer(a, "pulling manifest", s.folder.pull) }

func (s *Server) push(a *response) { s.transfer(a, "retrieving manifest", s.folder.push) }

// transfer answers a request to pull or push a model, which move carries out. The registry is the one in the model's name. The response is
// a stream of records that tell the progress, then success or an error.
func (s *Server) transfer(a *response, begins string, move func(context.Context, model.Name, func(api.ProgressResponse) error) error) {
	var req api.PullRequest // that of a push has the same members
	if !a.decode(&req) {
		return
	}
	say := func(p api.ProgressResponse) error { return a.record(append(marshal(p), '\n')) }
	if say(api.ProgressResponse{Status: begins}) != nil {
		return
	}
	name := model.ParseName(req.Model)
	err := errors.New("file does not exist")
	if s.folder != nil && name.Host != model.DefaultName().Host { // no test may contact Ollama's own registry
		err = move(a.r.Context(), name, say)
	}
	if err == nil {
		err = say(api.ProgressResponse{Status: "success"})
	}
	if err != nil && !errors.Is(err, errSpoilt) {
		_ = a.write(append(marshal(ollamaProblem(0, err.Error())), '\n')) // the client may be gone
	}
}

// registryURL returns where the model's registry has a manifest or a blob.
func registryURL(n model.Name, kind, what string) string {
	return "http://" + n.Host + "/v2/" + n.DisplayNamespaceModel() + "/" + kind + "/" + what
}

// ask sends a request to a registry. A status of 400 or above is an error.
func (f *folder) ask(ctx context.Context, method, url string, header http.Header, body io.Reader) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return nil, err
	}
	r.Header = header
	if part, ok := body.(*io.SectionReader); ok { // the length of other bodies is known
		r.ContentLength = part.Size()
	}
	resp, err := f.client.Do(r)
	if err != nil || resp.StatusCode < http.StatusBadRequest {
		return resp, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return nil, errors.Join(fmt.Errorf("%d: %s", resp.StatusCode, text), err)
}

// persist repeats a request that fails as an Ollama does: up to six times, with longer and longer pauses.
func persist(ctx context.Context, try func() error) error {
	for n := 0; ; n++ {
		err := try()
		if err == nil || ctx.Err() != nil {
			return err
		}
		if n == 5 {
			return fmt.Errorf("max retries exceeded: %w", err)
		}
		select {
		case <-time.After(time.Second << n):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// pull brings a model into the folder.
func (f *folder) pull(ctx context.Context, n model.Name, say func(api.ProgressResponse) error) error {
	resp, err := f.ask(ctx, http.MethodGet, registryURL(n, "manifests", n.Tag), nil, nil)
	if err != nil {
		return fmt.Errorf("pull model manifest: %w", err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	var m manifest
	if err = errors.Join(err, json.Unmarshal(data, &m)); err != nil {
		return fmt.Errorf("pull model manifest: %w", err)
	}
	for _, l := range m.files() {
		if err := f.fetch(ctx, registryURL(n, "blobs", l.Digest), l); err != nil {
			return err
		}
		if err := say(api.ProgressResponse{
			Status:    "pulling " + l.Digest[7:19],
			Digest:    l.Digest,
			Total:     l.Size,
			Completed: l.Size,
		}); err != nil {
			return err
		}
	}
	return f.put(f.existing(n.DisplayShortest()), data)
}

// fetch pulls a blob that is not there. Up to 16 parts come at the same time.
func (f *folder) fetch(ctx context.Context, url string, l layer) error {
	path := f.blobPath(l.Digest)
	stored, _ := f.moving.LoadOrStore(path, make(chan struct{}, 1))
	lock := stored.(chan struct{})
	lock <- struct{}{}
	defer func() { <-lock }()
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	file, err := os.Create(path + "-partial")
	if err != nil {
		return err
	}
	defer file.Close()
	g, inner := errgroup.WithContext(ctx)
	g.SetLimit(16)
	for begin := int64(0); begin < l.Size; begin += f.part {
		at, end := begin, min(begin+f.part, l.Size)
		g.Go(func() error {
			return persist(inner, func() error {
				resp, err := f.ask(inner, http.MethodGet, url, http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", at, end-1)}}, nil)
				if err != nil {
					return err
				}
				defer resp.Body.Close()
				n, err := io.CopyN(io.NewOffsetWriter(file, at), resp.Body, end-at)
				at += n // a retry goes on behind these bytes
				return err
			})
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	sum := sha256.New()
	if _, err := io.Copy(sum, file); err != nil {
		return err
	}
	if err := file.Close(); err != nil { // Windows neither renames nor removes an open file
		return err
	}
	if got := "sha256:" + hex.EncodeToString(sum.Sum(nil)); got != l.Digest {
		return errors.Join(fmt.Errorf("digest mismatch, file must be downloaded again: want %s, got %s", l.Digest, got),
			os.Remove(file.Name()))
	}
	return os.Rename(file.Name(), path)
}

// push sends the missing blobs to the registry, then the manifest. Like an Ollama, it encodes the manifest again, so the bytes may differ.
func (f *folder) push(ctx context.Context, n model.Name, say func(api.ProgressResponse) error) error {
	m, _, err := f.read(f.existing(n.DisplayShortest()))
	if err != nil {
		return err
	}
	for _, l := range m.files() {
		if resp, err := f.ask(ctx, http.MethodHead, registryURL(n, "blobs", l.Digest), nil, nil); err == nil {
			resp.Body.Close()
		} else if err := f.upload(ctx, registryURL(n, "blobs", "uploads/"), l); err != nil {
			return err
		}
		if err := say(api.ProgressResponse{
			Status:    "pushing " + l.Digest[7:19],
			Digest:    l.Digest,
			Total:     l.Size,
			Completed: l.Size,
		}); err != nil {
			return err
		}
	}
	resp, err := f.ask(ctx, http.MethodPut, registryURL(n, "manifests", n.Tag), http.Header{"Content-Type": {mediaManifest}},
		bytes.NewReader(marshal(m)))
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// upload sends a blob, one part after the other. Each response says where the next part goes.
func (f *folder) upload(ctx context.Context, url string, l layer) error {
	file, err := os.Open(f.blobPath(l.Digest))
	if err != nil {
		return err
	}
	defer file.Close()
	send := func(method, to string, header http.Header, at, size int64) error {
		return persist(ctx, func() error {
			resp, err := f.ask(ctx, method, to, header, io.NewSectionReader(file, at, size))
			if err != nil {
				return err
			}
			url = cmp.Or(resp.Header.Get("Location"), url)
			return resp.Body.Close()
		})
	}
	if err := send(http.MethodPost, url, nil, 0, 0); err != nil {
		return err
	}
	for at := int64(0); at < l.Size; at += f.part {
		size := min(f.part, l.Size-at)
		if err := send(http.MethodPatch, url, http.Header{"Content-Range": {fmt.Sprintf("%d-%d", at, at+size-1)}}, at, size); err != nil {
			return err
		}
	}
	return send(http.MethodPut, url+"?digest="+l.Digest, nil, 0, 0)
}
