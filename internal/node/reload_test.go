package node_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/config/settings"
	"github.com/ollamamax/ollamamax/internal/node"
)

// toReload is how long a change of the file takes: the node looks once a second, and two looks must agree.
const toReload = 2*time.Second + toSend

// startFollowing starts a node that follows a configuration file, and returns what writes that file whole.
func startFollowing(t *testing.T, c *clustertest.Cluster, opts ...clustertest.Option) (n *clustertest.Node, write func(text string)) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "config.yaml")
	write = func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("telemetry: {log_level: info}\n")
	n = c.New(opts...)
	own := n.Config
	load := func() (config.Config, error) {
		cfg, err := config.Load(file)
		cfg.Node.Name, cfg.Node.DataDir, cfg.Node.RunDir = own.Node.Name, own.Node.DataDir, own.Node.RunDir
		cfg.API.Listen, cfg.P2P, cfg.Engine.URL = own.API.Listen, own.P2P, own.Engine.URL
		return cfg, err
	}
	var err error
	if n.Config, err = load(); err != nil {
		t.Fatal(err)
	}
	n.BeforeRun = func(opened *node.Node) {
		opened.WatchConfigFile(settings.File{File: file, Load: load, Level: new(slog.LevelVar)})
	}
	n.Start()
	return n, write
}

// TestAThousandChangesOfTheSettingsAreWholeAndLoseNoRequest changes settings of several components to one number at a time, or makes a
// mistake, while clients ask.
func TestAThousandChangesOfTheSettingsAreWholeAndLoseNoRequest(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		// Tokens and changes come at the same instants.
		const gap = time.Millisecond
		n, write := startFollowing(t, c, func(s *clustertest.Setup) { s.Engine.Length, s.Engine.TokenGap = 5, gap })
		responses := func() bool {
			resp, err := n.HTTP().Post(n.URL()+"/api/generate", "application/json", strings.NewReader(`{"model":"m","prompt":"Hello","stream":false}`))
			if err != nil {
				return false
			}
			resp.Body.Close()
			return resp.StatusCode == http.StatusOK
		}
		var asked, lost atomic.Int64
		var clients sync.WaitGroup
		stop := make(chan struct{})
		for range 4 {
			clients.Go(func() {
				for {
					select {
					case <-stop:
						return
					default:
					}
					asked.Add(1)
					if !responses() {
						lost.Add(1)
					}
				}
			})
		}
		good := func(i int) string {
			return fmt.Sprintf("gateway: {queue: {max: %d}, resume: {attempts: %[1]d}}\nmodels: {replicas: %[1]d}\nnode: {labels: {n: \"%[1]d\"}}\n", i)
		}
		bad := []string{"gateway: {queue: {max: 3}, resume: {attempts: -1}}\n", "models: {replicas: many}\nnode: {labels: {n: x}}\n", "node: [", "gateway: {queue: {max: 7}}\nnoise: 1\n"}
		random := rand.New(rand.NewPCG(1, 2))
		in := 0
		for i := 4; i < 1004; i++ { // from 4 on: all clients have room in the queue
			wrong := random.IntN(3) == 0
			if wrong {
				write(bad[random.IntN(len(bad))])
			} else {
				write(good(i))
			}
			time.Sleep(gap)
			_, err := n.Process().Reload()
			if (err != nil) != wrong {
				t.Fatalf("change %d: %v", i, err)
			}
			if !wrong {
				in = i
			}
			now := n.Process().Settings().Current()
			got := fmt.Sprintf("%d %d %d %s", now.Gateway.Queue.Max, now.Gateway.Resume.Attempts, now.Models.Replicas, now.Node.Labels["n"])
			if in > 0 && got != fmt.Sprint(in, in, in, in) {
				t.Fatalf("after change %d the settings are half of %d: %+v", i, in, now)
			}
		}
		close(stop)
		clients.Wait()
		if asked.Load() < 300 || lost.Load() > 0 {
			t.Errorf("of %d requests %d were lost", asked.Load(), lost.Load())
		}
	})
}

func TestAChangedFileCountsByItselfUnlessSomethingIsWrongWithIt(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n, write := startFollowing(t, c)
		write("models: {replicas: 3}\n")
		c.AwaitWithin(toReload, "the change is in effect", func() bool { return n.Process().Settings().Current().Models.Replicas == 3 })
		for name, text := range map[string]string{"far too large": string(bytes.Repeat([]byte("# x\n"), 1<<19)), "wrong": "models: {replicas: -1}\n", "empty": "\n"} {
			write(text)
			if _, err := n.Process().Reload(); err == nil || n.Process().Settings().Current().Models.Replicas != 3 {
				t.Errorf("a file that is %s: %v", name, err)
			}
		}
	})
}

func TestSettingsThatNeedAStartAreNamedAndOthersCountAtOnce(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n, write := startFollowing(t, c)
		write("cluster: {voters: 3}\ntelemetry: {log_level: debug}\n")
		done, err := n.Process().Reload()
		if err != nil || !slices.Equal(done.Changed, []string{"cluster.voters", "telemetry.log_level"}) || !slices.Equal(done.Waiting, []string{"cluster.voters"}) {
			t.Errorf("%+v %v", done, err)
		}
		if level := n.Process().Settings().File().Level.Level(); level != slog.LevelDebug {
			t.Errorf("the log's level is %v", level)
		}
	})
}
