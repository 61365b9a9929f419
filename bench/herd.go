//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"
)

const herdCaveat = `**Mock engines are unfair to ollama-herd.** It scores nodes partly by their memory and chip, but here all its node agents see
the same host, so the nodes look alike. It hears of loaded models every 5 s, which is slow beside these short loads and
responses, and it has only minutes to learn latencies. It may do much better on real machines. Its telemetry, automatic
pulls and fallback to other models are off, and its models are reported as small enough for the host's free memory.`

// herd starts ollama-herd's router, and a node agent for each engine.
func (s *stage) herd(ctx context.Context, g *gateway, engines []string, w workload) error {
	g.addr = freeAddr()
	host, port, _ := net.SplitHostPort(g.addr) // a listener's address
	if err := s.runHerd(g, nil, "herd", "--host", host, "--port", port); err != nil {
		return err
	}
	for i, engine := range engines {
		// It breaks ties by the order in which the nodes have joined.
		if err := g.waitForHerd(ctx, i); err != nil {
			return err
		}
		name := fmt.Sprint("node-", i)
		slots := "4"
		if at := slices.Index(w.engines[i], "-slots"); at >= 0 {
			slots = w.engines[i][at+1]
		}
		env := []string{"FLEET_NODE_DATA_DIR=" + filepath.Join(s.dir, name), "OLLAMA_NUM_PARALLEL=" + slots}
		err := s.runHerd(g, env, "herd-node", "--node-id", name, "--ollama-host", "http://"+engine, "--router-url", "http://"+g.addr)
		if err != nil {
			return err
		}
	}
	return g.waitForHerd(ctx, len(engines))
}

// runHerd starts a program that inherits no environment. Its PATH has no programs, so that it cannot start a real Ollama.
func (s *stage) runHerd(g *gateway, env []string, program string, args ...string) error {
	cmd := s.command(program, append(args, "--log-level", "ERROR")...)
	cmd.Dir, cmd.Stderr = s.dir, os.Stderr
	cmd.Env = append(env, "HOME="+s.dir, "PATH="+filepath.Join(s.dir, "empty"),
		"FLEET_TELEMETRY=false", "FLEET_NODE_TELEMETRY=false", "FLEET_AUTO_PULL=false", "FLEET_VRAM_FALLBACK=false")
	if err := cmd.Start(); err != nil {
		return err
	}
	s.running = append(s.running, cmd)
	g.processes = append(g.processes, cmd.Process.Pid)
	return nil
}

// waitForHerd waits until the router responds and has so many nodes.
func (g *gateway) waitForHerd(ctx context.Context, nodes int) error {
	for range 400 {
		if g.herdHas(nodes) {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(250 * time.Millisecond):
		}
	}
	return fmt.Errorf("the router does not report %d nodes", nodes)
}

func (g *gateway) herdHas(nodes int) bool {
	response, err := http.Get("http://" + g.addr + "/fleet/status")
	if err != nil {
		return false
	}
	defer response.Body.Close()
	var status struct{ Nodes []struct{} }
	err = json.NewDecoder(response.Body).Decode(&status)
	return err == nil && len(status.Nodes) == nodes
}
