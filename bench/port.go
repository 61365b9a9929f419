//go:build linux

package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// behindProxy starts a node that has taken over Ollama's port, and the proxy that serves this port. It plays systemd's part, in a /run
// that only the benchmark's mount namespace has.
func (s *stage) behindProxy(ctx context.Context, g *gateway, engines []string) error {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return err
	}
	defer listener.Close()
	if err := recordTakeover(listener.Addr().String()); err != nil {
		return err
	}

	if err := s.cluster(g, engines, false); err != nil {
		return err
	}
	if err := awaitFile(ctx, "/run/ollamamax/port.sock"); err != nil {
		return err
	}

	socket, err := listener.File()
	if err != nil {
		return err
	}
	defer socket.Close()
	proxy := s.command("ollamamax", "ollama-port", "proxy")
	proxy.Env = append(proxy.Env, "LISTEN_FDS=1")
	proxy.ExtraFiles = []*os.File{socket}
	proxy.Stderr = os.Stderr
	if err := proxy.Start(); err != nil {
		return err
	}

	s.running = append(s.running, proxy)
	g.processes = append(g.processes, proxy.Process.Pid)
	g.addr = listener.Addr().String()
	return nil
}

// recordTakeover writes the files from which a node learns that a proxy has this address.
func recordTakeover(addr string) error {
	if err := syscall.Mount("run", "/run", "tmpfs", 0, ""); err != nil {
		return fmt.Errorf("mount a private /run: %w", err)
	}

	for file, text := range map[string]string{"/run/ollamamax-port/port": addr, "/run/ollamamax-port/proxy": ""} {
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return os.Mkdir("/run/ollamamax", 0o755)
}

func awaitFile(ctx context.Context, file string) (err error) {
	for range 300 {
		if _, err = os.Stat(file); err == nil || ctx.Err() != nil {
			break
		}
		time.Sleep(50 * time.Millisecond)
	}
	return err
}
