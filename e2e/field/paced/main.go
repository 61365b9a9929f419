// Paced stands in for the entry point of Ollama's image. It runs a real Ollama, and passes on ten lines of each response a second.
// A tiny model then streams for a minute, as a large one does, without keeping a core busy.
package main

import (
	"bufio"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

const (
	ollamaAddr = "127.0.0.1:11400"
	lineGap    = 100 * time.Millisecond
)

func main() {
	ollama := exec.Command("ollama", os.Args[1:]...)
	ollama.Env = append(os.Environ(), "OLLAMA_HOST="+ollamaAddr)
	ollama.Stdout = os.Stdout
	ollama.Stderr = os.Stderr
	if err := ollama.Start(); err != nil {
		log.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: ollamaAddr})
	proxy.ModifyResponse = func(response *http.Response) error {
		if response.Request.URL.Path == "/api/generate" {
			response.Body = &pacedBody{Closer: response.Body, lines: bufio.NewReader(response.Body)}
		}
		return nil
	}
	serve := func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex() // otherwise a quick response could close the request's body, and be aborted
		proxy.ServeHTTP(w, r)
	}
	go func() { log.Fatal(http.ListenAndServe(os.Getenv("OLLAMA_HOST"), http.HandlerFunc(serve))) }()

	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	go func() { _ = ollama.Process.Signal(<-stop) }() // fails only if Ollama has ended
	if err := ollama.Wait(); err != nil {
		log.Fatal(err)
	}
}

type pacedBody struct {
	io.Closer
	lines *bufio.Reader
	rest  []byte // of the current line
}

func (b *pacedBody) Read(p []byte) (int, error) {
	if len(b.rest) == 0 {
		line, err := b.lines.ReadBytes('\n')
		if len(line) == 0 {
			return 0, err
		}
		b.rest = line
		time.Sleep(lineGap)
	}
	n := copy(p, b.rest)
	b.rest = b.rest[n:]
	return n, nil
}
