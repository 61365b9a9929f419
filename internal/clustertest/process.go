package clustertest

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
	"github.com/ollamamax/ollamamax/internal/node"
)

// process is one run of a node, from its start to its end.
//
// Goroutines cannot be killed. So a killed node is cut off from the network and the log, and then stops as usual. Afterwards its
// data directory is put back as it was at the moment of the kill.
type process struct {
	owner   *Node
	cfg     config.Config
	sockets *memnet.Process
	ctx     context.Context // ends when the node is told to end, or has ended
	cancel  context.CancelFunc
	done    chan struct{}
	node    atomic.Pointer[node.Node] // nil until it is open
	killed  atomic.Bool
}

func (n *Node) newProcess(cfg config.Config) *process {
	p := &process{owner: n, cfg: cfg, sockets: n.Host.NewProcess(), done: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancel(n.c.ctx)
	return p
}

// start opens and runs the node, and returns when it has announced its API.
func (p *process) start() (*node.Node, error) {
	n := p.owner
	host := node.Host{
		Network:  p.sockets,
		Machine:  n.Machine,
		Runner:   n.findRunner,
		Commands: n.commands,
		Wall:     n.Wall.now,
		Cards:    n.networkCards(),
		SendWake: n.sendWake,

		StateFormat: n.StateFormat,
	}
	logger := slog.New(n.c.log.handler(n, &p.killed))
	opened, err := node.OpenOn(p.ctx, host, p.cfg, n.Version, logger)
	if err != nil {
		p.exit(nil)
		return nil, err
	}
	p.node.Store(opened)

	if n.BeforeRun != nil {
		n.BeforeRun(opened)
	}
	go func() { p.exit(opened.Run(p.ctx)) }()

	for p.announcedURL() == "" && p.ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	return opened, p.ctx.Err()
}

// announcedURL returns the address of the API that the node has written to disk for local commands, or "".
func (p *process) announcedURL() string {
	return datadir.LocalAPI(p.cfg.Node.RunDir, p.cfg.Node.DataDir)
}

// announcedSecret returns the secret that the node has written to disk for local commands. It reads only the node's own folder,
// because the home directory may hold a newer secret of a real node with the same address.
func (p *process) announcedSecret() string {
	return datadir.SecretIn(p.announcedURL(), cmp.Or(p.cfg.Node.RunDir, datadir.SecretDir()))
}

// stop tells the node to end, and waits until it has.
func (p *process) stop(hurry bool) {
	p.cancel()
	if hurry {
		p.hurry()
	}
	<-p.done
}

// hurry makes a stopping node end without waiting for running requests.
func (p *process) hurry() {
	if opened := p.node.Load(); opened != nil {
		opened.Hurry()
	}
}

// kill saves the data directory as it is, calls disconnect, and tells the node to end.
func (p *process) kill(disconnect func()) {
	// Virtual time advances only when all goroutines wait, so after this sleep none of them is writing a file.
	time.Sleep(time.Nanosecond)

	select {
	case <-p.done:
		return
	default:
	}
	alreadyKilled := p.killed.Swap(true)
	if alreadyKilled {
		return
	}

	if err := copyDir(p.savedDir(), p.cfg.Node.DataDir); err != nil {
		p.owner.c.t.Errorf("kill %s: %v", p.owner.Name, err)
	}
	disconnect()
	p.cancel()
	p.hurry()
}

// exit marks the process as ended. For a killed node it restores the saved data directory, and ignores the node's own error.
func (p *process) exit(err error) {
	defer close(p.done)
	p.cancel()
	if p.killed.Load() {
		err = errors.Join(os.RemoveAll(p.cfg.Node.DataDir), os.Rename(p.savedDir(), p.cfg.Node.DataDir))
	}
	if err != nil {
		p.owner.c.t.Errorf("%s has ended with an error: %v", p.owner.Name, err)
	}
}

func (p *process) savedDir() string { return p.cfg.Node.DataDir + ".killed" }

// copyDir copies directories and regular files. Unlike os.CopyFS it keeps their permissions, and the files' times.
func copyDir(to, from string) error {
	return fs.WalkDir(os.DirFS(from), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}

		target := filepath.Join(to, name)
		if entry.IsDir() {
			return os.Mkdir(target, info.Mode().Perm())
		}

		data, err := os.ReadFile(filepath.Join(from, name))
		if err != nil {
			return err
		}
		return errors.Join(os.WriteFile(target, data, info.Mode().Perm()), os.Chtimes(target, time.Time{}, info.ModTime()))
	})
}
