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
	"github.com/ollamamax/ollamamax/internal/netx"
)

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
		site.Path = shortHash(base.Path)[:4] // the path may have a token
	}
	if found := e.resolvedSite.Load(); found != nil {
		site.IP, site.Machine = found.IP, found.Machine
	} else if e.cfg.Command != "" {
		site.IP, site.Machine = site.Host, machineID(e.deps.Network)
	}
	return site
}

// onOtherMachine reports whether the engine is known to run on another machine.
func (e *Engine) onOtherMachine() bool {
	found := e.resolvedSite.Load()
	return found != nil && found.Machine == ""
}

// keepLocated follows the address of the engine's host, until ctx ends.
func (e *Engine) keepLocated(ctx context.Context) {
	for {
		e.findSite(ctx)
		select {
		case <-ctx.Done():
			return
		case <-time.After(locateEvery):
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
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	ip := slices.MinFunc(ips, netip.Addr.Compare) // an IPv4 address if there is one
	found := cluster.Site{IP: ip.String()}
	ofContainer := dockerBridge.Contains(ip) ||
		(strings.HasPrefix(base.Hostname(), "host.") && strings.HasSuffix(base.Hostname(), ".internal"))
	if ip.IsLoopback() || ip.IsUnspecified() || ofContainer || netx.HasAddr(e.deps.Network, ip) {
		found.Machine = machineID(e.deps.Network)
	}
	if before := e.resolvedSite.Swap(&found); before == nil || *before != found {
		e.deps.Changed()
	}
}

// machineID returns an ID that is the same for all programs that share a localhost: the same machine and network namespace.
func machineID(n netx.Network) string {
	if netx.IsSystem(n) {
		return systemID()
	}
	return shortHash(fmt.Sprint(netx.Prefixes(n)))
}

var systemID = sync.OnceValue(func() string {
	host, _ := os.Hostname() // each part may be missing
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	network, _ := os.Readlink("/proc/self/ns/net")
	text := host + string(boot) + network
	if len(boot) == 0 {
		cards, _ := net.Interfaces()
		for _, card := range cards {
			text += fmt.Sprint(card.HardwareAddr)
		}
	}
	return shortHash(text)
})

func shortHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}
