package config

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// checked returns what `config check` says about a text.
func checked(text string) (Config, error) {
	c, err := Parse("c.yaml", []byte(text))
	if err == nil {
		err = c.Check()
	}
	return c, err
}

// sameAs has clean files, each with other ways to write it. HOME is /home/me.
var sameAs = map[string][]string{
	"node:\n  name: tower\n": {
		"\ufeffnode:\r\n  name: tower\r\n", "node:\r  name: tower\r", "node:\n\tname: tower\n", "node:\n  name:\ttower\t\n",
		"\xff\xfen\x00o\x00d\x00e\x00.\x00n\x00a\x00m\x00e\x00:\x00 \x00t\x00o\x00w\x00e\x00r\x00", "node:\n\u00a0\u00a0name:\u00a0tower\n",
		"node:\n  name: “tower”\n", "# f\xfcr mich\nnode:\n  name: tower # not ${OMX_NOT_SET}\n", "%YAML 1.2\n---\nnode: {name: tower}\n...\n",
		`{"node": {"name": "tower"}, "api": null}`, "```yaml\nnode.name: tower\n```\n", "node:\n  name: !!str tower\napi:\n  listen:\n", "node:\n  name: >-\n    tower\n",
	},
	"node: {name: '007', labels: {v: '1.10'}}": {"node: {name: 007, labels: {v: 1.10}}", "node: {name: 007, labels: [v=1.10]}"},
	"gateway: {timeouts: {header: 90s, read: 90s}}": {
		"gateway: {timeouts: {header: 90, read: '90'}}", "gateway: {timeouts: {header: 90.0, read: 1.5 minutes}}",
		"gateway: {timeouts: {header: &t 1m 30s, read: *t}}", "gateway: {timeouts: {<<: [{header: 1s, read: 90s}], header: 90s}}",
		"gateway: {timeouts: {header: 90000000000, read: 90s}}", // nanoseconds, as in earlier releases
	},
	"models: {check_every: 168h}":         {"models: {check_every: 7d}", "models: {check_every: 1 week}", "models: {check_every: 604800}"},
	"gateway: {max_body_bytes: 67108864}": {"gateway: {max_body_bytes: 64MiB}", "gateway: {max_body_bytes: 64 Mi}", "gateway: {max_body_bytes: 67_108_864}"},
	"models: {bandwidth: 12500000}": {
		"models: {bandwidth: 12.5MB/s}", "models: {bandwidth: 100 Mbit/s}", "models: {bandwidth: 100Mbps}", "models: {bandwidth: 1.25e7}",
		"models:\n  bandwidth: 12,5 MB\n",
	},
	"gateway: {retry: {budget: 0.25}}":                {"gateway: {retry: {budget: 25%}}", "gateway.retry.budget: 0,25"},
	"p2p: {mdns: false, relay: 'off'}":                {"p2p: {mdns: no, relay: Off}", "p2p: {mdns: OFF, relay: false}"},
	"models: {preload: ['a:1b', b]}":                  {"models:\n  preload: a:1b, b\n", "models:\n\tpreload:\n\t\t- a:1b\n\t\t- b\n"},
	"access.limits.person: [1000/m, 4 streams]":       {"access.limits.person: 1,000/min, 4 streams", "access.limits.person: [1k RPM, 4 Streams]"},
	"engine: {url: 'http://box:11434'}":               {"engine.url: box:11434", "engine.url: ' http://box:11434 '"},
	"api: {listen: '0.0.0.0:11435'}":                  {"api.listen: 0.0.0.0", "api.listen: http://0.0.0.0:11435/"},
	"api.cors.allowed_origins: ['https://a.example']": {"api.cors.allowed_origins: https://a.example/"},
	`engine.models_dir: 'C:\temp\new'`:                {`engine.models_dir: "C:\temp\new"`, `engine.models_dir: "C:\\temp\\new"`, `engine.models_dir: C:\temp\new`},
	"{node.data_dir: /home/me/d, engine: {command: /home/me/o, models_dir: /home/me/m}, api.tls: {cert_file: /home/me/c, key_file: /home/me/k}}": {
		`{node.data_dir: ~/d, engine: {command: ~/o, models_dir: "~\m"}, api.tls: {cert_file: $HOME/c, key_file: ~/k}}`,
	},
	"{p2p.limits.member_streams: 100000000, gateway.max_body_bytes: 1024TiB, gateway.resume.wait: 50y}": { // greater ones overflow
		"{p2p.limits.member_streams: 9223372036854775807, gateway.max_body_bytes: 9223372036854775807, gateway.resume.wait: 2562047h}",
	},
	"gateway.queue.max: 2000":               {"gateway.queue.max: 2k"},
	"api.listen: 127.0.0.1:11500":           {"api.listen: 11500", "api.listen: HTTP://127.0.0.1:11500", `api.listen: '"127.0.0.1:11500"'`},
	"engine.url: http://127.0.0.1:8080":     {"engine.url: 8080", "engine.url: ':8080'"},
	"engine.api_key: abc":                   {"engine.api_key: Bearer abc"},
	"sleep: {command: [/home/me/nap, now]}": {"sleep: {command: ~/nap now}"},
}

var pathInHome = regexp.MustCompile(`/home/me/\w+`)

// withSystemSeparators writes the paths below /home/me in a file as this system does.
func withSystemSeparators(text string) []byte {
	return []byte(pathInHome.ReplaceAllStringFunc(text, filepath.FromSlash))
}

func TestAnOrdinaryFormMeansTheSameAsTheCleanOne(t *testing.T) {
	testenv.SetHome(t, "/home/me")
	for clean, forms := range sameAs {
		want, err := Parse("c.yaml", withSystemSeparators(clean))
		if err != nil || Changes(want, Default()) == nil {
			t.Fatalf("%q sets nothing: %v", clean, err)
		}
		for _, text := range forms {
			if got, err := Parse("c.yaml", []byte(text)); err != nil || Changes(got, want) != nil {
				t.Errorf("%q differs in %q: %v", text, Changes(got, want), err)
			}
		}
	}
}

func TestWhatIsUnclearOrCannotWorkIsRefusedWithItsCause(t *testing.T) {
	file := write(t, "no certificate")
	for text, want := range map[string]string{
		"node:\n  name: a\napi:\n\tlisten: :1\n":                            "c.yaml:4:1: this line is indented with a tab",
		"api:\n  tls:\n\tself_signed: true\n":                               "c.yaml:3:1: this line is indented with a tab",
		"node: {}\na\x00p\x00i\x00":                                         "UTF-16",
		"a\x00p\x00i\x00:\x00":                                              "UTF-16 without a byte order mark",
		"node: {}\nnode: {}\n":                                              "write each section and each setting once",
		"node.name: a\nnode: {name: b}\n":                                   "also set at c.yaml:1:1",
		"node:\n  name:tower\n":                                             "a space after the colon",
		"gateway.queue.max: 1,000":                                          "a decimal or have a thousands separator",
		"models.download_bandwidth: unlimited":                              "or 0 to turn it off",
		"models.download_bandwidth: off":                                    "or 0 to turn it off",
		"models.bandwidth: 100M":                                            "bits or bytes",
		"cluster.voters: 2,5":                                               "not a whole number",
		"gateway.retry.budget: .nan":                                        "not a number",
		"models.bandwidth: 100Mb/s":                                         "bits or bytes",
		"models.check_every: 1M":                                            "minutes or months",
		"engine.memory: 12":                                                 "no unit",
		"access.limits.person: 600/hour":                                    "a minute or a day",
		"gateway.timeouts.header: 30ns":                                     "which is too short",
		"gateway.timeouts.read: 30ms":                                       "too low for normal use: use at least 1s",
		"p2p.limits.stranger_lifetime: 1ns":                                 "which is too short",
		"p2p.limits.memory: 4":                                              "at least 16MiB",
		"api.listen: 127.0.0.1:99999":                                       "write HOST:PORT",
		"api.listen: 192.0.2.1:11435":                                       "not an address of this machine",
		"api.listen: 127.0.0.1:11434":                                       "different ports",
		"p2p.listen: /ip4/0.0.0.0/udp/11436":                                "quic-v1",
		"p2p.announce: /ip4/0.0.0.0/tcp/11436":                              "other nodes cannot connect to",
		"p2p.bootstrap: box:11436":                                          "p2p.dns",
		"api.cors.allowed_origins: chat.example.org":                        "https://",
		"engine.url: http://box:99999":                                      "invalid port",
		"cluster.join: omx1-abc":                                            "incomplete",
		"engine.api_key: '********'":                                        "replace it with the real value",
		"engine.command: /no/such/ollama":                                   "there is no program /no/such/ollama",
		"engine.models_dir: $MODELS/x":                                      "${NAME}",
		`engine.models_dir: "models\new"`:                                   "single quotes",
		"node.data_dir: " + filepath.Join(file, "d"):                        "is a file",
		"api.tls: {cert_file: /no/c, key_file: /no/k}":                      "/no/c",
		fmt.Sprintf("api.tls.cert_file: %s\napi.tls.key_file: %[1]s", file): "not a PEM file",
	} {
		if _, err := checked(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
	if _, err := checked(Example); err != nil {
		t.Errorf("the example: %v", err)
	}
}

func TestTheLeastValuesPassTheCheck(t *testing.T) {
	for _, l := range minimums {
		if _, err := checked(l.path + ": " + l.value); err != nil {
			t.Error(err)
		}
	}
}

func TestSettingsOfEarlierReleasesStartANode(t *testing.T) {
	for text, warnings := range map[string]int{
		"gateway: {retry: {hedge: 0s}, stall: {first_floor: 10s, first_ceiling: 10m}}\nschedule: {ceiling: true, policy: ttft}": 4,
		"schedule: {policy: least-loaded}":         0,
		"schedule: {policy: round-robin}":          0,
		"gateway: {timeouts: {read: 60000000000}}": 1,
		"node: {}\n---\nnode: {name: b}":           1,
		"models: {check_rate: 0, check_every: 0s}": 0,
		"gateway: {stall: {floor: 20s}}":           0,
	} {
		if c, err := checked(text); err != nil || len(c.Warnings) != warnings {
			t.Errorf("%q: %v, warnings %q", text, err, c.Warnings)
		}
	}
}

func TestAFileBeyondTheLimitsIsRefused(t *testing.T) {
	t.Setenv("OMX_LONG", strings.Repeat("x", 30_000)) // a variable on Windows holds at most 32,767 characters
	merges := "node:\n  labels:\n    <<:\n    - &a0 {a: b}\n"
	for i := range 9 {
		merges += fmt.Sprintf("    - &a%d {<<: [%s]}\n", i+1, strings.Repeat(fmt.Sprintf("*a%d, ", i), 9))
	}
	for name, tc := range map[string]struct{ text, want string }{
		"merged aliases":  {merges, "the aliases make the file too large"},
		"long aliases":    {"models:\n  preload: [&a ${OMX_LONG}" + strings.Repeat(", *a", 70) + "]", "the aliases make the file too large"},
		"a circle":        {"node: &a {<<: *a}", "needs quotes"},
		"brackets":        {strings.Repeat("[", 17), "nested more than 16 deep"},
		"dashes":          {strings.Repeat("- ", 17) + "x", "nested more than 16 deep"},
		"many marks":      {strings.Repeat("[", 1<<20), "more than 20000"},
		"a long name":     {strings.Repeat("x", 257) + ": 1", "longer than 256"},
		"long variables":  {strings.Repeat("${OMX_LONG}", 37), "larger than"},
		"a file too long": {strings.Repeat("x", 1<<20+1), "larger than"},
	} {
		if _, err := Load(write(t, tc.text)); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %.300v", name, err)
		}
	}
}

var withSecrets = []string{
	"engine.url: http://me:sesame@box:1", "engine.url: me:sesame@box", "engine.url: ftp://me:sesame@box", "engine.url: http://me:1/sesame@box",
	"engine.url: http://me:open sesame@box", "engine.url: http://me:sesame%@box", "engine.url: http://sesame@box", "engine.url: http://box?key=sesame",
	"engine.url: http://box/sesame0123456789/v1", "engine.url: [http://me:sesame@box]", "models.mirror: https://me:open sesame@box",
	"models.mirror: https://box/?key=sesame", "telemetry.traces.endpoint: https://me:sesame@box", "api.listen: http://me:sesame@box",
	"fault.webhook: https://box/sesame", "fault.webhook: box/sesame", "fault: https://box/sesame", "fault.healing: https://box/?sesame",
	"engine.api_key: sesame", "engine.api_key: *sesame", "engine.api_key: &sesame", "engine.api_key: !sesame", "engine.api_key: >sesame",
	"engine.api_key: 'sesame", "engine.api_key: [sesame]", "engine: {api_key sesame}", "engine:\n  api_key:sesame", "engine:\n  api_key: sesame\n bad",
	"engine.env: {KEY: sesame}", "engine.env: {KEY=sesame}", "engine.env: [KEY=sesame]", "engine.env: KEY=sesame", "engine.env: {KEY: [sesame]}",
	"telemetry.traces.headers: {Authorization: Bearer sesame}", "telemetry.traces.headers: ['Authorization: Bearer sesame==']",
	"cluster.join: sesame", "cluster.voters: omx1-sesame0123456789abcdef", "sleep.command: [curl, -u, 'me:sesame', box]",
}

func TestNoSecretIsShown(t *testing.T) {
	for _, text := range withSecrets {
		c, err := checked(text)
		shown, marshalErr := yaml.Marshal(c.Masked())
		for line := range strings.SplitSeq(fmt.Sprint(errors.Join(err, marshalErr), "\n", string(shown)), "\n") {
			if strings.Contains(line, "sesame") {
				t.Errorf("%q is shown: %s", text, line)
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, forms := range sameAs {
		for _, text := range forms {
			f.Add(text)
		}
	}
	for _, text := range withSecrets {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		c, err := Parse("c.yaml", []byte(text))
		if err != nil && !strings.Contains(err.Error(), "c.yaml") {
			t.Errorf("the error does not name the file: %v", err)
		}
		if err != nil || c.Validate() != nil {
			return
		}
		if _, err := yaml.Marshal(c.Masked()); err != nil {
			t.Errorf("valid settings cannot be shown: %v", err)
		}
	})
}
