package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

func psCommand() *cobra.Command {
	return listCommand("ps", "List the loaded models on all nodes", "/api/v1/nodes", printLoaded)
}

func printLoaded(w *tabwriter.Writer, l api.Nodes) {
	fmt.Fprintln(w, "MODEL\tNODE\tSIZE\tRUNS ON\tCONTEXT\tUNTIL")
	var missing []string
	for _, n := range l.Nodes {
		// The last report of an offline node is out of date.
		if n.Condition == cluster.Dead {
			missing = append(missing, n.Name)
			continue
		}

		for t := range n.Targets() {
			if t.Standby || t.IsFallback() {
				continue
			}
			for _, m := range t.Loaded {
				printLoadedModel(w, t, m)
			}
		}
	}
	printMissing(w, missing)
}

// printLoadedModel prints the row of a model that the engine t has loaded.
func printLoadedModel(w *tabwriter.Writer, t cluster.Target, m cluster.Loaded) {
	size := "-"
	if m.Size > 0 {
		size = cluster.FormatMemory(m.Size)
	}
	window := "-"
	if m.ContextLength > 0 {
		window = fmt.Sprint(m.ContextLength)
	}
	fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", m.Name, t.Name(), size, offloadText(t, m), window, untilText(m.ExpiresAt))
}

// hasLoadedModels reports whether printLoaded has a row for an online node.
func hasLoadedModels(n *cluster.Node) bool {
	for t := range n.Targets() {
		if len(t.Loaded) > 0 && !t.Standby && !t.IsFallback() {
			return true
		}
	}
	return false
}

// offloadText says how much of a model is in VRAM, in the form of `ollama ps`.
func offloadText(t cluster.Target, m cluster.Loaded) string {
	replica, _ := t.Model(cluster.CanonicalModel(m.Name))
	isSplit := replica.Spread != ""
	fit := t.Machine().FitOf(m)
	switch {
	case isSplit:
		return "several nodes"
	case m.Size <= 0 || !t.Engine.Can().TellsSizes:
		return "-"
	case m.VRAM <= 0:
		return "100% CPU"
	case fit == cluster.FitUnknown:
		return "unknown"
	case fit == cluster.Fitted:
		return "100% GPU"
	}

	gpu := int(100 * float64(m.VRAM) / float64(m.Size))
	if m.Paged {
		return fmt.Sprintf("GPU, %d%% paged", 100-gpu)
	}
	return fmt.Sprintf("%d%%/%d%% CPU/GPU", 100-gpu, gpu)
}

// untilText says when an idle model will be unloaded. For "never", Ollama reports a time that is centuries away.
func untilText(expires time.Time) string {
	const year = 365 * 24 * time.Hour
	switch {
	case expires.IsZero():
		return "-"
	case time.Until(expires) > year:
		return "forever"
	}
	return timeText(expires)
}

func loadCommand() *cobra.Command {
	const short = "Load a model into memory on the node that would serve it"
	cmd := actionCommand("load MODEL", short, 1, "one MODEL", loadModel)
	cmd.Long = short + ".\n" +
		"Ollama unloads it again when it has been idle for a while. To keep it loaded, run `ollamamax place MODEL --preload`."
	return cmd
}

// loadModel sends a request without a prompt. It uses Stream, which has no time limit, because a large model can take minutes to load.
func loadModel(ctx context.Context, c *api.Client, args []string) (string, error) {
	request := map[string]any{"model": args[0]}

	// An embedding model is loaded through another route. If this lookup fails, the next request reports the same error.
	route := dialect.GenerateRoute
	details, _ := c.Do(ctx, http.MethodPost, "/api/show", request)
	if gjson.GetBytes(details, `capabilities.#(=="embedding")`).Exists() {
		route = "/api/embed"
	}

	done := false
	err := c.Stream(ctx, http.MethodPost, route, request, func(record []byte) error {
		done = gjson.GetBytes(record, "done").Bool() || gjson.GetBytes(record, "embeddings").Exists()
		return nil
	})
	if err == nil && !done {
		err = errors.New("the connection closed before the model was loaded: check `ollamamax ps`")
	}
	return "loaded " + args[0] + "; see `ollamamax ps`", err
}

func stopCommand() *cobra.Command {
	return actionCommand("stop MODEL", "Unload a model from memory on all nodes", 1, "one MODEL", unloadModel)
}

// unloadModel sends a request with keep_alive 0, which is how Ollama's API unloads a model.
func unloadModel(ctx context.Context, c *api.Client, args []string) (string, error) {
	var response struct {
		Model        string   `json:"model"`
		StillLoaded  []string `json:"still_loaded"`
		UsedByOthers bool     `json:"used_by_others"`
	}
	err := c.Call(ctx, http.MethodPost, dialect.GenerateRoute, map[string]any{"model": args[0], "keep_alive": 0}, &response)
	if err != nil {
		return "", err
	}

	if response.UsedByOthers {
		const text = "%s is still loaded on %s, because others may be using it. An operator can unload it."
		return fmt.Sprintf(text, args[0], strings.Join(response.StillLoaded, ", ")), nil
	}
	if len(response.StillLoaded) > 0 {
		const text = "%s is still loaded on %s, because only Ollama can unload a model on request. To free that memory, stop the engine."
		return fmt.Sprintf(text, args[0], strings.Join(response.StillLoaded, ", ")), nil
	}

	// If the name is an alias, the response names the model behind it.
	model := cmp.Or(response.Model, args[0])
	if isPreloaded(ctx, c, model) {
		const text = "%s is preloaded, so it loads again after each unload. To prevent that, run `ollamamax place %s --preload=false`."
		return fmt.Sprintf(text, args[0], cluster.Quote(runtime.GOOS, model)), nil
	}
	if engines := awaitUnload(ctx, c, model); len(engines) > 0 {
		const text = "%s is still loaded on %s. Ollama unloads a model only when its running responses have finished: see `ollamamax ps`."
		return fmt.Sprintf(text, args[0], strings.Join(engines, ", ")), nil
	}
	return "unloaded " + args[0], nil
}

// awaitUnload gives the Ollamas a moment to unload a model, and returns the names of those that still have it loaded. Ollama confirms an
// unload before it has happened.
func awaitUnload(ctx context.Context, c *api.Client, model string) []string {
	const patience = 3 * time.Second
	for began := time.Now(); ; {
		engines := loadedOn(ctx, c, model)
		if len(engines) == 0 || time.Since(began) > patience || !periodic.Sleep(ctx, 200*time.Millisecond) {
			return engines
		}
	}
}

// loadedOn returns the names of the online engines that have any version of a model loaded. After an error it returns none.
func loadedOn(ctx context.Context, c *api.Client, model string) (engines []string) {
	var list api.Nodes
	_ = c.Get(ctx, "/api/v1/nodes", &list)

	for _, n := range list.Nodes {
		for t := range n.Targets() {
			_, isLoaded := t.RunnerToUnload(cluster.CanonicalModel(model))
			runsInCluster := n.Condition != cluster.Dead && !t.Standby && !t.IsFallback()
			if isLoaded && runsInCluster {
				engines = append(engines, t.Name())
			}
		}
	}
	return engines
}

// isPreloaded reports whether the cluster keeps a model loaded. After an error it returns false.
func isPreloaded(ctx context.Context, c *api.Client, model string) bool {
	var m api.Model
	if err := c.Get(ctx, modelPath(model, ""), &m); err != nil {
		return false
	}
	return m.Desired != nil && m.Desired.Preload
}
