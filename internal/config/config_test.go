package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func write(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "c.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestMissingSettingsKeepTheirDefaults(t *testing.T) {
	t.Setenv("OMX_TEST_NAME", "from-env")
	c, err := Load(write(t, "node: {name: \"${OMX_TEST_NAME}\"}\np2p: {mdns: false, bootstrap: [/ip4/1.2.3.4/tcp/1/p2p/x]}\ngateway: {timeouts: {read: 5s}}\nmodels: {check_every: 7d, repair_after: \"1d12h\"}\n"))
	if err != nil {
		t.Fatal(err)
	}
	if c.Node.Name != "from-env" || c.P2P.MDNS || len(c.P2P.Bootstrap) != 1 || len(c.P2P.Listen) != 3 ||
		c.Gateway.Timeouts.Read != 5*time.Second || c.Gateway.Timeouts.Idle == 0 || c.Cluster.Voters != 5 || c.Models.CheckEvery != 7*24*time.Hour || c.Models.RepairAfter != 36*time.Hour {
		t.Errorf("%+v", c)
	}
	for _, text := range []string{"", "# nothing yet\n", "\n\n"} {
		if c, err = Load(write(t, text)); err != nil || c.Validate() != nil {
			t.Errorf("%q: %v %v", text, err, c.Validate())
		}
	}
}

func TestAMistakeIsReportedWithItsPlace(t *testing.T) {
	for text, want := range map[string]string{
		"node:\n  nmae: x\n":             `c.yaml:2:3: unknown setting node.nmae: use always_on, data_dir, labels, name, stop_delay, stop_grace`,
		"cluster: {voters: many}\n":      "c.yaml:1:19: cluster.voters: \"many\" is not a whole number",
		"node: {name: ${OMX_NOT_SET}}\n": "OMX_NOT_SET is not set",
		"api: [":                         "c.yaml:1:6: ",
		"models: {check_every: often}\n": `"often" is not a duration`,
		"engine: {lend: 12 apples}\n":    `c.yaml:1:16: engine.lend: "12 apples" is not a size: write it like 12GB`,
		"engine: {lend: 12}\n":           `write it like 12GB`,
	} {
		if _, err := Load(write(t, text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestAllMistakesAreReportedTogetherInOrder(t *testing.T) {
	_, err := Load(write(t, "cluster:\n  voters: many\napi:\n  listen: nowhere\n  tls: {self: true}\nmodels:\n  replicas: -1\n  check_every: often\naccess: {mode: ajar}\n"))
	var places []string
	for line := range strings.SplitSeq(fmt.Sprint(err), "\n") {
		_, rest, _ := strings.Cut(line, "c.yaml:")
		number, _, _ := strings.Cut(rest, ":")
		places = append(places, number)
	}
	if got := strings.Join(places, " "); got != "2 4 5 7 8 9" {
		t.Errorf("lines %s:\n%v", got, err)
	}
}

func TestValuesOutOfRangeAreRefused(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"node.name":                 func(c *Config) { c.Node.Name = "my box" },
		"node.data_dir":             func(c *Config) { c.Node.DataDir = "" },
		"api.listen":                func(c *Config) { c.API.Listen = "11435" },
		"access.mode":               func(c *Config) { c.Access.Mode = "ajar" },
		"api.max_connections":       func(c *Config) { c.API.MaxConnections = 0 },
		"cluster.voters":            func(c *Config) { c.Cluster.Voters = 16 },
		"gateway.max_body_bytes":    func(c *Config) { c.Gateway.MaxBodyBytes = 1 },
		"gateway.body_budget_bytes": func(c *Config) { c.Gateway.BodyBudgetBytes = 1 },
		"gateway.timeouts.header":   func(c *Config) { c.Gateway.Timeouts.Header = 0 },
		"engine.slots":              func(c *Config) { c.Engine.Slots = -1 },
		"engine.url":                func(c *Config) { c.Engine.URL = "localhost" },
		"engine.lend":               func(c *Config) { c.Engine.Lend = 12 },
	} {
		c := Default()
		c.Node.Name = "box"
		if err := c.Validate(); err != nil {
			t.Fatal(err)
		}
		change(&c)
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, mode := range []string{AccessAuto, AccessRequired, AccessOpen} {
		c := Default()
		c.Node.Name, c.API.Listen, c.Access.Mode = "box", "0.0.0.0:11435", mode
		if err := c.Validate(); err != nil {
			t.Errorf("%s: %v", mode, err)
		}
	}
}

func TestTheTimesOfAStopHaveLimits(t *testing.T) {
	for text, want := range map[string]string{
		"node: {stop_grace: 0}\n":   "node.stop_grace is 0s: use 1s to 1h",
		"node: {stop_grace: 61m}\n": "node.stop_grace is 1h1m0s: use 1s to 1h",
		"node: {stop_delay: 6m}\n":  "node.stop_delay is 6m0s: use 0s to 5m",
	} {
		cfg, err := Load(write(t, text))
		if err == nil {
			err = cfg.Validate()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestASettingIsReloadableIfItOrItsSectionIsTagged(t *testing.T) {
	for path, want := range map[string]bool{
		"prompt_cache.checkpoints": true,
		"schedule.aliases.fast":    true,
		"gateway.timeouts.read":    true,
		"gateway.timeouts.header":  false,
		"gateway.timeouts":         false,
		"api.listen.port":          false,
		"unknown":                  false,
	} {
		if got := IsReloadable(path); got != want {
			t.Errorf("got %v for %s, want %v", got, path, want)
		}
	}
}
