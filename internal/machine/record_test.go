package machine_test

import (
	"archive/zip"
	"context"
	"encoding/json"
	"flag"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/machine"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

const reported = "testdata/reported"

var reportFile = flag.String("report", "", "absolute path of an archive of `ollamamax report`, whose hardware is added to "+reported)

func TestReportedHardwareIsDetected(t *testing.T) {
	if *reportFile != "" {
		importReport(t, *reportFile)
	}
	files, err := os.ReadDir(reported)
	noError(t, err)
	for _, file := range files {
		t.Run(file.Name(), func(t *testing.T) {
			data, err := os.ReadFile(filepath.Join(reported, file.Name()))
			noError(t, err)
			t.Log(replay(t, data))
		})
	}
}

func importReport(t *testing.T, file string) {
	archive, err := zip.OpenReader(file)
	noError(t, err)
	defer archive.Close()
	names, _ := fs.Glob(archive, "*/hardware.json")
	if len(names) == 0 {
		t.Fatalf("%s has no hardware.json: see its missing.json", file)
	}
	noError(t, os.MkdirAll(reported, 0o755))
	for _, name := range names {
		f, err := archive.Open(name)
		noError(t, err)
		data, err := bounded.ReadAll(f, 8<<20)
		noError(t, err)
		fixture := strings.TrimSuffix(filepath.Base(file), ".zip") + "-" + path.Dir(name) + ".json"
		noError(t, os.WriteFile(filepath.Join(reported, filepath.Base(fixture)), data, 0o644))
	}
}

// replay checks that a recording leads to its own result, and returns that.
func replay(t *testing.T, data []byte) string {
	t.Helper()
	var r machine.Recording
	noError(t, json.Unmarshal(data, &r))
	got := hardwareOf(machinetest.Replay("reported", r).Machine(t.Context()))
	if diff := cmp.Diff(hardwareOf(r.Detected), got); diff != "" {
		t.Errorf("-recorded +replayed:\n%s", diff)
	}
	return got
}

func hardwareOf(m cluster.Machine) string {
	m.Load, m.DiskFree, m.ModelsDiskFree = cluster.Load{}, 0, 0
	text, _ := json.MarshalIndent(m, "", " ")
	return string(text)
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestARecordingReplaysAsTheSameMachineAndHasNothingPrivate(t *testing.T) {
	loaded := machinetest.TwoGPUs().Load(cluster.Loaded{Name: "private", Size: 8 << 30, VRAM: 4 << 30})
	for _, c := range append(machinetest.Nine(), machinetest.TwoGPUs().UpdateDriver(), loaded) {
		c.Write("proc/70", "comm", "private").Write("proc/71", "comm", "ollama", "cmdline", "ollama\x00run\x00m\x00private")
		c.Write("proc/72", "comm", "ollama", "cmdline", "/home/private/ollama\x00serve", "cgroup", "0::/small")
		c.Write("sys/fs/cgroup/small", "memory.max", int64(6<<30))
		data, err := json.Marshal(c.Meter(t.Context()).Record(t.Context()))
		noError(t, err)
		if strings.Contains(string(data), "private") || strings.Contains(string(data), machinetest.RTX4090[:12]) {
			t.Errorf("%s: %s", c.Name, data)
		}
		if diff := cmp.Diff(hardwareOf(c.Machine(t.Context())), replay(t, data)); diff != "" {
			t.Errorf("%s: -original +replayed:\n%s", c.Name, diff)
		}
	}
}

func TestRecordingAHangingDriverStartsNoSecondProgram(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		c := machinetest.TwoGPUs().Install("nvidia-smi", func(context.Context) (string, error) {
			runs.Add(1)
			<-t.Context().Done()
			return "", nil
		})
		for range 2 {
			if smi := c.Meter(t.Context()).Record(t.Context()).Programs["nvidia-smi"]; !smi.Hangs || runs.Load() != 1 {
				t.Errorf("%+v after %d runs", smi, runs.Load())
			}
		}
	})
}
