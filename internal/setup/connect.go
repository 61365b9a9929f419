package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/connect"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/logfile"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/service"
)

// The connect service runs `ollamamax connect` at boot: a local proxy through which this machine's programs use a cluster with a saved
// API key. A machine has either this service or a node's, never both.

const (
	defaultAPIPort   = "11435"
	alternateAddress = "127.0.0.1:" + defaultAPIPort
)

// listenFile stores the connect service's address. Install chooses it once, because a service that chose at each start could take port
// 11434 at boot, before the local Ollama does.
const listenFile = "listen"

// installConnect installs the connect service, or changes and upgrades it. It checks this machine first, because an invitation
// can be used only once.
func (j *job) installConnect(ctx context.Context) error {
	s := j.Services.Connect()
	if err := j.Services.CheckInstallable(s); err != nil {
		return err
	}
	if j.Services.Installed(j.Services.Node()) {
		return fmt.Errorf("this machine is a node, so its programs can already use the cluster; nothing was changed. "+
			"To make it a client instead, first run %s", j.AsAdministrator("ollamamax uninstall"))
	}

	listen, err := j.chooseListen(ctx, s, config.ListenAddress(j.request.Settings.API.Listen, netx.OllamaPort))
	if err != nil {
		return fmt.Errorf("listen for clients: %w: choose another address, such as --listen 127.0.0.1:11500", err)
	}
	if err := j.saveConnection(ctx, s); err != nil {
		// This removes the folder only if it is empty.
		_ = sharedfile.Remove(s.Data)
		return err
	}
	if err := j.Disk.Write(filepath.Join(s.Data, listenFile), []byte(listen+"\n")); err != nil {
		return fmt.Errorf("save the listen address: %w", err)
	}

	err = j.Services.CopyProgram(s)
	if err == nil {
		err = j.activate(ctx, s)
	}
	if err != nil {
		return fmt.Errorf("install the service: %w", err)
	}
	apiURL := "http://" + hostaddr.Local(listen)
	if err := j.waitForConnect(ctx, s, apiURL); err != nil {
		return err
	}

	example := "ollama list"
	if apiURL != "http://"+netx.UsualOllama {
		example = cluster.OllamaAt(j.System, apiURL, "list")
	}
	j.Say("The cluster is at %s, also after a reboot.\n\n  Use it   %s\n  Log      %s\n", apiURL, example, s.Log)
	return nil
}

// chooseListen returns the given address, or else the installed service's, or else Ollama's if that is free.
// It tests the address by listening there for a moment.
func (j *job) chooseListen(ctx context.Context, s service.Service, given string) (string, error) {
	old := ""
	if j.Services.Installed(s) {
		old = SavedListen(s)
	}
	desired := cmp.Or(given, old)
	host, port, err := net.SplitHostPort(cmp.Or(desired, netx.UsualOllama))
	if err != nil {
		return "", err
	}

	// If the installed service holds the port, only the host can be tested, with any free port.
	testAddress := net.JoinHostPort(host, port)
	serviceHoldsPort := strings.HasSuffix(old, ":"+port)
	if serviceHoldsPort {
		testAddress = net.JoinHostPort(host, "0")
	}
	listener, err := ListenIfUnused(ctx, j.Network, testAddress)
	if err != nil && desired == "" {
		j.Warn("Port 11434 is in use, probably by a local Ollama, so the cluster gets port 11435.\n" +
			"To use 11434, quit that program, and repeat this command with --listen " + netx.UsualOllama + ".\n")
		listener, err = ListenIfUnused(ctx, j.Network, alternateAddress)
	}
	if err != nil {
		return "", err
	}

	chosenHost, chosenPort, _ := net.SplitHostPort(listener.Addr().String())
	if serviceHoldsPort {
		chosenPort = port
	}
	chosen := net.JoinHostPort(chosenHost, chosenPort)
	if !connect.IsLoopback(listener) {
		j.Warn("Warning: whoever reaches %s uses the cluster with your API key.\n", chosen)
	}
	return chosen, listener.Close()
}

// SavedListen returns the address that install has chosen. If that cannot be read, it returns "", and the default applies.
func SavedListen(s service.Service) string {
	text, _ := atomicfile.Read(filepath.Join(s.Data, listenFile))
	return strings.TrimSpace(string(text))
}

// saveConnection checks the URL and the key, and saves them in the service's folder. A plain upgrade keeps the saved ones, and so does not
// contact the cluster.
func (j *job) saveConnection(ctx context.Context, s service.Service) error {
	cfg := j.request.Connection
	changesNothing := cfg.URL == "" && cfg.Key == "" && cfg.Fingerprint == ""
	if changesNothing && j.Services.Installed(s) {
		return nil
	}

	cfg.DataDir = s.Data
	names, err := j.commands.Connect(ctx, cfg)
	if len(names) == 1 {
		j.Warn("Only %s responds, so there is no failover yet. Expose another node with --listen :11435.\n",
			names[0])
	}
	return err
}

// waitForConnect waits until the connect service responds at apiURL.
func (h Host) waitForConnect(ctx context.Context, s service.Service, apiURL string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	for !h.responds(ctx, apiURL) {
		select {
		case <-ctx.Done():
			return fmt.Errorf("the service is installed, but is not responding yet: run `%s` to see its log", s.Log)
		case <-time.After(startPollInterval):
		}
	}
	return nil
}

// HasConnectService reports whether this machine has the connect service instead of a node's. The data directory of a failed
// installation counts too, so that uninstall deletes the key in it.
func (h Host) HasConnectService() bool {
	s := h.Services.Connect()
	_, err := os.Stat(s.Data)
	hasData := err == nil
	return !h.Services.Installed(h.Services.Node()) && (h.Services.Installed(s) || hasData)
}

func (j *job) uninstallConnect(ctx context.Context) error {
	s := j.Services.Connect()
	if err := j.Services.CheckInstallable(s); err != nil {
		return err
	}

	files := []string{connect.File, listenFile, logfile.Folder}
	keys, _ := sharedfile.Glob(s.Data, "invitation-*.key")
	for _, key := range keys {
		files = append(files, filepath.Base(key))
	}
	if err := j.Services.Deactivate(ctx, s); err != nil {
		return fmt.Errorf("uninstall: %w", err)
	}
	keptFiles, err := j.Services.RemoveFiles(s, files)
	if err != nil {
		return fmt.Errorf("uninstall: %w", err)
	}

	if keptFiles {
		j.Say("Other files in %s were kept.\n", s.Data)
	}
	j.Say("OllamaMax is uninstalled, and its copy of the API key is deleted. The key stays valid until an admin revokes it.\n")
	return nil
}

// ListenIfUnused listens on an address unless a program already accepts connections there. macOS and Windows would otherwise let it take
// the loopback address from a program that listens on all addresses.
func ListenIfUnused(ctx context.Context, network netx.Network, addr string) (net.Listener, error) {
	dial := netx.DialWithin(network, time.Second)
	if conn, err := dial(ctx, "tcp", addr); err == nil {
		_ = conn.Close()
		return nil, errors.New(addr + " is in use")
	}
	return network.Listen("tcp", addr)
}
