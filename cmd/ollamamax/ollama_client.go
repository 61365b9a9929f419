package main

import (
	"cmp"
	"context"
	"os"
	"runtime"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/service"
	"github.com/ollamamax/ollamamax/internal/setup"
)

// This file finds out how the ollama command in the user's terminal reaches the cluster.

// keyInURL follows a node's URL in OLLAMA_HOST, and keySource tells the reader what to fill in.
const (
	keyInURL  = "/key/KEY"
	keySource = ", with a KEY from `ollamamax key create NAME --role operator`"
)

// ollamaEntrance is a URL at which Ollama's clients reach the cluster.
type ollamaEntrance struct {
	url      string
	needsKey bool
}

// entranceOf returns the entrance of the node on this machine. It prefers Ollama's own port, which needs no API key.
func entranceOf(ctx context.Context, c *api.Client, apiURL string) ollamaEntrance {
	var settings api.Settings
	err := c.Get(ctx, "/api/v1/config", &settings)
	setting := func(path string) string { return gjson.GetBytes(settings.Config, path).Str }

	taken, _ := service.TakenPort()
	if listen := cmp.Or(taken.Listen, setting(setup.TakePortSetting)); listen != "" {
		return ollamaEntrance{url: "http://" + hostaddr.Local(listen)}
	}

	// Only admins may read the settings. Any other user needs a key if the node refuses even a harmless request.
	if err != nil {
		return ollamaEntrance{url: apiURL, needsKey: isAPIError(err) && c.Get(ctx, "/api/v1/nodes", new(api.Nodes)) != nil}
	}

	var cfg config.Config
	cfg.API.Listen = setting("api.listen")
	cfg.Access.Mode = setting("access.mode")
	return ollamaEntrance{url: apiURL, needsKey: setup.NeedsKeys(cfg)}
}

// findEntrance returns the entrance of the node that the other commands would use.
func findEntrance(ctx context.Context) ollamaEntrance {
	if remote, err := api.Base(input.Unquote(os.Getenv("OLLAMAMAX_API"))); err == nil {
		return ollamaEntrance{url: remote.String(), needsKey: os.Getenv("OLLAMAMAX_TOKEN") != ""}
	}

	defaults := config.Default()
	if datadir.LocalAPI(defaults.Node.DataDir, thisService().RunDir) != "" {
		var f clientFlags
		if c, err := f.client(ctx); err == nil {
			return entranceOf(ctx, c, f.api)
		}
	}
	if _, only := onlyConnects(); only {
		return ollamaEntrance{url: "http://" + connectAddress(ctx)}
	}
	return ollamaEntrance{url: defaults.API.Listen}
}

// connectAddress returns where `ollamamax connect` listens. By default, that is port 11435 if Ollama's port was not free.
func connectAddress(ctx context.Context) string {
	if saved := setup.SavedListen(connectService()); saved != "" {
		return hostaddr.Local(saved)
	}

	second := config.Default().API.Listen
	conn, err := networkOf(ctx).Dial(ctx, "tcp", second)
	if err != nil {
		return netx.UsualOllama
	}
	conn.Close()
	return second
}

// host returns the value for OLLAMA_HOST, and where its API key comes from. It ends a sentence.
func (e ollamaEntrance) host() string {
	host := strings.TrimPrefix(e.url, "http://")
	if e.needsKey {
		return host + keyInURL + keySource
	}
	return host
}

// ollamaCommandHint says how to run one of Ollama's own commands against the cluster.
func ollamaCommandHint(ctx context.Context, arguments string) string {
	const hint = "use Ollama's own command, which works with the cluster: "
	e := findEntrance(ctx)
	if e.needsKey {
		return hint + "`" + cluster.OllamaAt(runtime.GOOS, e.url+keyInURL, arguments) + "`" + keySource
	}
	return hint + "`" + cluster.OllamaAt(runtime.GOOS, e.url, arguments) + "`"
}
