package portproxy

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"net/http"
	"os"
	"strings"
)

// A proxy may keep running for a while after an upgrade, so later nodes must still understand these.
const (
	// acceptance is the byte with which the node accepts a request. It comes before the response.
	acceptance = 0x06
	// callerHeader has at least three words: the caller's address, its version of HTTP, and "loopback" or "network" for the port.
	callerHeader = "X-Ollamamax-Port-Caller"
)

func describeCaller(r *http.Request, onLoopback bool) string {
	port := "network"
	if onLoopback {
		port = "loopback"
	}
	return r.RemoteAddr + " " + r.Proto + " " + port
}

// Listen opens the node's socket. Only the node's own user may connect, because the node believes what it is told there about a caller.
func Listen(path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

type connKey struct{}

// Accept sets up the server of the node's socket. Each request reaches a handler as if its caller had connected to the node: onLoopback
// if the port is open on loopback only, and otherwise onNetwork.
func Accept(s *http.Server, onLoopback, onNetwork http.Handler) {
	s.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, conn)
	}
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, offered *http.Request) {
		caller := strings.Fields(offered.Header.Get(callerHeader))
		if len(caller) < 3 {
			http.Error(w, "this socket is only for the proxy of port 11434", http.StatusBadRequest)
			return
		}

		conn := offered.Context().Value(connKey{}).(net.Conn)
		if _, err := conn.Write([]byte{acceptance}); err != nil {
			// The proxy has given this request to Ollama.
			_ = conn.Close()
			return
		}

		// The server's own copy keeps the version of HTTP that the proxy speaks.
		r := *offered
		r.Header.Del(callerHeader)
		r.RemoteAddr = caller[0]
		r.Proto = caller[1]
		r.ProtoMajor, r.ProtoMinor, _ = http.ParseHTTPVersion(r.Proto)

		if caller[2] == "network" {
			onNetwork.ServeHTTP(w, &r)
		} else {
			onLoopback.ServeHTTP(w, &r)
		}
	})
}
