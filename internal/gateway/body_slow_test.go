package gateway

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestASlowBodyIsReadNoLongerThanItsRequestLasts(t *testing.T) {
	for _, path := range []string{"/api/generate", "/api/blobs/sha256:29fdb92e57cf0827ded04ae6461b5931d01fa595843f55d36f5b275a52087dd2"} {
		for _, tc := range interruptions {
			for _, steady := range []bool{false, true} {
				name := path + " " + tc.name
				if steady {
					name += ", a byte from time to time"
				}
				t.Run(name, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { interruptSlowBody(t, path, tc, steady) })
				})
			}
		}
	}
}

func interruptSlowBody(t *testing.T, path string, how interruption, steady bool) {
	// The request ends between two bytes, because a client whose write fails may not read the response.
	const gap, lasts = 20 * time.Millisecond, 310 * time.Millisecond
	h := newSimulatedCluster(t, 1, nil, nil)
	body, write := io.Pipe()
	var writer sync.WaitGroup
	defer writer.Wait()
	defer write.Close()
	writer.Go(func() {
		_, err := io.WriteString(write, `{"model":"m","prompt":"`)
		for steady && err == nil {
			time.Sleep(gap)
			_, err = io.WriteString(write, "x")
		}
	})
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, h.url+path, body)
	if err != nil {
		t.Fatal(err)
	}
	defer how.interrupt(h, r, lasts, func() bool { return true })()
	began := time.Now()
	resp, err := h.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != how.status {
		t.Errorf("%d %s %v", resp.StatusCode, text, err)
	}
	if took := time.Since(began); took > lasts+gap {
		t.Errorf("it took %v", took)
	}
}

// stalledBody is the body of a client that sends nothing. It tells when it is read.
type stalledBody struct{ reading, released chan struct{} }

func (b stalledBody) Read([]byte) (int, error) {
	close(b.reading)
	<-b.released
	return 0, io.EOF
}

func TestAnEnginesEarlyErrorDoesNotWaitForAStalledUpload(t *testing.T) {
	body := stalledBody{make(chan struct{}), make(chan struct{})}
	defer close(body.released)
	h := testGateway(t, func(_ string, r *http.Request) (*http.Response, error) {
		if r.Method == http.MethodHead {
			return respond(http.StatusNotFound, ""), nil
		}
		go r.Body.Read(make([]byte, 1))
		<-body.reading
		return respond(http.StatusBadRequest, `{"error":"invalid digest format"}`), nil
	})
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("POST", "/api/blobs/sha256:00", body)) // hangs if the response waits for the client
	if w.Code != http.StatusBadRequest {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}
