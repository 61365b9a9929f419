package machine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path"
	"regexp"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

const maxRecordedOutput = 64 << 10 // bytes for each program

// Recording has the raw inputs of one measurement, and its result. machinetest.Replay turns it into a simulated machine.
type Recording struct {
	Files    map[string]string `json:"files"` // a folder, and a file that was only listed, are empty
	Programs map[string]Output `json:"programs"`
	Memory   cluster.Memory    `json:"memory"`
	AMX      bool              `json:"amx,omitempty"`
	Adapters []Adapter         `json:"adapters,omitempty"`
	Power    PowerStatus       `json:"power,omitzero"`
	Engine   Engine            `json:"engine"`
	Detected cluster.Machine   `json:"detected"`
}

// Output is the result of running a program.
type Output struct {
	Text    string `json:"text"`
	Status  int    `json:"status,omitempty"` // the exit status; -1 if it could not run
	Missing bool   `json:"missing,omitempty"`
	Hangs   bool   `json:"hangs,omitempty"`
}

// Err returns an error like the one with which the program ended.
func (o Output) Err() error {
	switch {
	case o.Missing:
		return exec.ErrNotFound
	case o.Hangs:
		return context.DeadlineExceeded
	case o.Status != 0:
		return Exit(o.Status)
	}
	return nil
}

// Exit is the error of a recorded or simulated program that ends with this status.
type Exit int

func (e Exit) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

// ExitCode returns the status.
func (e Exit) ExitCode() int { return int(e) }

// Record measures the machine as if for the first time, and returns all that it has read, without GPU UUIDs, model names and
// other programs' processes. Like any measurement, it wakes no GPU and starts no second nvidia-smi.
func (m *Meter) Record(ctx context.Context) Recording {
	m.runSMIAndWait(ctx)
	smi := m.nvidia.lastOutput()

	s := m.deps.System
	r := Recording{
		Files:    map[string]string{},
		Programs: map[string]Output{smiProgram: smi},
		Memory:   s.Memory(ctx),
		AMX:      s.AMX,
		Engine:   anonymous(m.deps.Engine()),
	}
	if s.OS == "windows" {
		r.Adapters = s.Adapters()
		r.Power = s.Power()
	}

	// A new Meter does the measuring. Its calls return what is recorded already, and record what they read besides.
	deps := m.deps
	deps.Engine = func() Engine { return r.Engine }
	deps.System.recorded = r.Files
	deps.System.Memory = func(context.Context) cluster.Memory { return r.Memory }
	deps.System.Output = func(ctx context.Context, name string, args ...string) ([]byte, error) {
		if name == smiProgram {
			return []byte(smi.Text), smi.Err()
		}
		if _, ran := r.Programs[name]; !ran {
			r.Programs[name] = outputOf(s.Output(ctx, name, args...))
		}
		return []byte(r.Programs[name].Text), r.Programs[name].Err()
	}

	r.Detected = New(ctx, deps).Measure(ctx)
	r.Files = withoutProcesses(r.Files)
	return r
}

// lastOutput returns the result of nvidia-smi's last run. A run that is under way counts as a hang if it is overdue, or if there is no
// earlier result.
func (n *nvidia) lastOutput() Output {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.running != nil && (n.output == Output{} || time.Since(n.startedAt) >= smiTimeout) {
		return Output{Hangs: true}
	}
	return n.output
}

var uuid = regexp.MustCompile(`(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)

// outputOf returns the Output of a program's run, with each UUID replaced by a serial number.
func outputOf(text []byte, err error) (o Output) {
	count := 0
	o.Text = uuid.ReplaceAllStringFunc(plaintext.Cut(string(text), maxRecordedOutput), func(string) string {
		count++
		return fmt.Sprintf("00000000-0000-0000-0000-%012d", count)
	})

	var failed interface{ ExitCode() int }
	switch {
	case isNotInstalled(err):
		o.Missing = true
	case errors.Is(err, context.DeadlineExceeded):
		o.Hangs = true
	case errors.As(err, &failed):
		o.Status = failed.ExitCode()
	case err != nil:
		o.Status = -1
	}
	return o
}

// anonymous returns what a measurement needs of an engine. Its loaded models are numbered instead of named.
func anonymous(e Engine) Engine {
	kept := Engine{Kind: e.Kind, Abilities: e.Abilities, Ours: e.Ours, Elsewhere: e.Elsewhere}
	for i, l := range e.Loaded {
		name := fmt.Sprintf("model-%d:latest", i+1)
		for _, m := range e.Models {
			if m.Name == l.Name {
				kept.Models = append(kept.Models, cluster.Model{Name: name, Digest: m.Digest, Size: m.Size, Footprint: m.Footprint})
			}
		}

		l.Name = name
		l.PS = nil
		kept.Loaded = append(kept.Loaded, l)
	}
	return kept
}

// withoutProcesses removes the files of all processes but Ollama's servers, and hides their arguments. Command lines are private:
// that of `ollama run` may contain a prompt. So are the paths of mounts.
func withoutProcesses(files map[string]string) map[string]string {
	kept := maps.Clone(files)
	for name := range files {
		if !strings.HasPrefix(name, "proc/") || strings.HasPrefix(name, "proc/driver/") {
			continue
		}

		// A measurement reads the file "cgroup" only of servers.
		_, isServer := files[path.Dir(name)+"/cgroup"]
		switch {
		case path.Base(name) == "mountinfo":
			kept[name] = "0 0 " + devMount(files[name]) + " / /dev"
		case !isServer:
			delete(kept, name)
		case path.Base(name) == "cmdline":
			kept[name] = "ollama\x00serve"
		}
	}
	return kept
}
