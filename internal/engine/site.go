package engine

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// An engine's site is where it listens: its host, port and IP address. Site.Machine is set only if the engine runs on its node's machine.

const (
	locateEvery   = time.Minute
	locateTimeout = 2 * time.Second
)

// dockerBridge has the same addresses on every machine with Docker.
var dockerBridge = netip.MustParsePrefix("172.17.0.0/16")

// site returns where the engine listens, or nil if it does not run.
func (e *Engine) site() *cluster.Site {
	base := e.baseURL.Load()
	if base == nil {
		return nil
	}

	site := &cluster.Site{Host: strings.ToLower(base.Hostname()), Port: portOf(base)}
	if base.Path != "" {
		// The path is hashed, because it may contain a token.
		site.Path = shortHash(base.Path)[:4]
	}

	if found := e.resolvedSite.Load(); found != nil {
		site.IP = found.IP
		site.Machine = found.Machine
	} else if e.cfg.Command != "" {
		// An engine that the node starts listens on a loopback address, so there is nothing to resolve.
		site.IP = site.Host
		site.Machine = machineID(e.deps.Network)
	}
	return site
}

// onOtherMachine reports whether the engine is known to run on another machine.
func (e *Engine) onOtherMachine() bool {
	found := e.resolvedSite.Load()
	return found != nil && found.Machine == ""
}

// watchSite resolves the engine's host again and again, until ctx ends.
func (e *Engine) watchSite(ctx context.Context) {
	for {
		e.findSite(ctx)
		if !periodic.Sleep(ctx, locateEvery) {
			return
		}
	}
}

// findSite finds out whether the engine runs on this machine. If the name of its host cannot be resolved, the last result stays.
func (e *Engine) findSite(ctx context.Context) {
	base := e.baseURL.Load()
	if base == nil || e.cfg.Command != "" {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	ips, err := e.deps.Network.LookupNetIP(ctx, "ip", base.Hostname())
	if err != nil || len(ips) == 0 {
		return
	}

	// IPv4 addresses sort first, so one of them is chosen if there is any.
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	ip := slices.MinFunc(ips, netip.Addr.Compare)
	found := cluster.Site{IP: ip.String()}
	if e.isThisMachine(base.Hostname(), ip) {
		found.Machine = machineID(e.deps.Network)
	}

	previous := e.resolvedSite.Swap(&found)
	if previous == nil || *previous != found {
		e.deps.Changed()
	}
}

// isThisMachine reports whether a host and its IP address lead to this machine, or to a container on it.
func (e *Engine) isThisMachine(host string, ip netip.Addr) bool {
	if ip.IsLoopback() || ip.IsUnspecified() {
		return true
	}

	// A container reaches its machine by a name such as host.docker.internal.
	isContainerHost := strings.HasPrefix(host, "host.") && strings.HasSuffix(host, ".internal")
	return dockerBridge.Contains(ip) || isContainerHost || netx.HasAddr(e.deps.Network, ip)
}

// machineID returns an ID that is the same for all programs that share a localhost: the same machine and network namespace.
func machineID(n netx.Network) string {
	if netx.IsSystem(n) {
		return systemID()
	}
	// On a simulated network, the addresses identify the machine.
	return shortHash(fmt.Sprint(netx.Prefixes(n)))
}

// systemID returns the machineID of the real machine. Each of its ingredients may be missing, so errors are ignored.
var systemID = sync.OnceValue(func() string {
	host, _ := os.Hostname()
	boot, _ := sharedfile.ReadFile("/proc/sys/kernel/random/boot_id")
	network, _ := os.Readlink("/proc/self/ns/net")
	text := host + string(boot) + network

	// Only Linux has a boot ID. Elsewhere, the hardware addresses identify the machine.
	if len(boot) == 0 {
		interfaces, _ := net.Interfaces()
		for _, iface := range interfaces {
			text += fmt.Sprint(iface.HardwareAddr)
		}
	}
	return shortHash(text)
})

func shortHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}
