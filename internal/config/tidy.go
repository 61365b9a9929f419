package config

import (
	"net"
	"net/netip"
	"regexp"
	"strings"

	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/lib/input"
)

// pathSettings are the settings that name a file or a folder.
var pathSettings = []string{
	"node.data_dir", "api.tls.cert_file", "api.tls.key_file", "engine.command", "engine.models_dir", "prompt_cache.folder",
}

// wordSettings are the settings whose value is one of a few words.
var wordSettings = []string{
	"node.always_on",
	"p2p.relay", "engine.kind", "gateway.resume.thinking", "schedule.policy", "access.mode", "fault.healing", "telemetry.log_level",
}

// synonyms are other words for the values of wordSettings. Many programs that write YAML turn on and off into true and false.
var synonyms = map[string]string{"true": "on", "yes": "on", "false": "off", "no": "off", "warning": "warn"}

// hostAndPort matches an address that lacks only its scheme to be a URL.
var hostAndPort = regexp.MustCompile(`^([^/]*@)?[^/@]+:[0-9]+(/.*)?$`)

var (
	onlyPort   = regexp.MustCompile(`^[1-9][0-9]*$`)
	httpScheme = regexp.MustCompile(`^(?i)http://`)
)

// Tidy normalizes the settings: it expands ~ in paths, writes words in lower case, and completes addresses. Parse calls it.
// Call it again after flags have changed the settings.
func (c *Config) Tidy() {
	for _, path := range pathSettings {
		s := c.setting(path)
		s.SetString(input.Path(s.String()))
	}
	if len(c.Sleep.Command) > 0 {
		c.Sleep.Command[0] = input.Path(c.Sleep.Command[0])
	}

	for _, path := range wordSettings {
		s := c.setting(path)
		word := strings.ToLower(strings.TrimSpace(s.String()))
		if usual, has := synonyms[word]; has {
			word = usual
		}
		s.SetString(word)
	}

	for _, path := range []string{"cluster.secret", "engine.url", "fault.webhook", "models.mirror", "telemetry.traces.endpoint"} {
		s := c.setting(path)
		s.SetString(strings.TrimSpace(s.String()))
	}

	c.Engine.APIKey = tidyKey(c.Engine.APIKey)
	if onlyPort.MatchString(strings.TrimPrefix(c.Engine.URL, ":")) {
		c.Engine.URL = engine.TidyURL(c.Engine.URL)
	}
	// As in OLLAMA_HOST, the scheme may be missing.
	if hostAndPort.MatchString(c.Engine.URL) {
		c.Engine.URL = "http://" + c.Engine.URL
	}
	c.tidyEngines()

	c.Cluster.Founders = splitAtCommas(c.Cluster.Founders)
	c.API.Listen = ListenAddress(c.API.Listen, "11435")
	c.API.TakePort = TakePortAddress(c.API.TakePort)
	if addr, err := netip.ParseAddr(c.P2P.DNSServer); err == nil {
		const dnsPort = 53
		c.P2P.DNSServer = netip.AddrPortFrom(addr, dnsPort).String()
	}

	// Browsers show an origin with a trailing slash, but send it without one.
	for i, origin := range c.API.CORS.AllowedOrigins {
		if !strings.Contains(origin, "*") && !strings.HasSuffix(origin, "://") {
			c.API.CORS.AllowedOrigins[i] = strings.TrimSuffix(origin, "/")
		}
	}
}

// splitAtCommas returns the names in a list whose entries may be lists themselves, such as ["a, b"].
func splitAtCommas(entries []string) (names []string) {
	for name := range strings.SplitSeq(strings.Join(entries, ","), ",") {
		name = strings.TrimSpace(name)
		if name != "" {
			names = append(names, name)
		}
	}
	return names
}

// ListenAddress returns api.listen or any --listen as HOST:PORT. Like OLLAMA_HOST, the text may begin with http://, and an
// IP address may lack the port. A port without a colon is on loopback, so that nothing is exposed by accident.
func ListenAddress(text, defaultPort string) string {
	text = input.Unquote(text)
	text = httpScheme.ReplaceAllString(text, "")
	text = strings.TrimSuffix(text, "/")

	if onlyPort.MatchString(text) {
		return net.JoinHostPort("127.0.0.1", text)
	}
	if host := strings.Trim(text, "[]"); host == "localhost" || net.ParseIP(host) != nil {
		return net.JoinHostPort(host, defaultPort)
	}
	return text
}
