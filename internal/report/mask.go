package report

import (
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/logfile"
)

const removed = "[removed]"

var (
	// credential matches our own keys and tokens, those of known providers, JWTs, and the values of Authorization headers.
	credential = regexp.MustCompile(`omx\w*[-_][\w-]{16,}|\b(sk-|gsk_|hf_|eyJ)[\w.-]{16,}|\b(Bearer|Basic) [\w.+/=-]{8,}`)
	// engineError matches the symptom in which package signals quotes an engine. Incidents and findings repeat it.
	engineError = regexp.MustCompile(`(?i)cannot run the model: `)
	// urlParts captures a URL's scheme, its host, and the rest. It leaves out a user name and password.
	urlParts = regexp.MustCompile("(\\w+://)(?:[^\\s/\"]*@)?([^\\s/?#\"`]*)([^\\s\"`]*)")
	// apiPath matches the paths that have no secret, perhaps followed by the punctuation of a sentence.
	apiPath = regexp.MustCompile(`^(/|/ui/|/v1|/(api|v1)/[a-z1/]{1,20})?[.,:;)]?$`)
	// home matches the beginning of a path up to and including a user's name.
	home = regexp.MustCompile(`(?i)(/home/|/media/|[/\\]Users[/\\]+)([^/\\\n":]+[/\\]|[^\s/\\":]+)`)

	nodeID     = regexp.MustCompile(`12D3KooW\w+`)
	macAddress = regexp.MustCompile(`(?i)\b[0-9a-f]{2}([:-][0-9a-f]{2}){5}\b`)
	ipv4       = regexp.MustCompile(`\d{1,3}(\.\d{1,3}){3}`)
	ipv6       = regexp.MustCompile(`(?i)(\b[0-9a-f]{1,4}|:)(::?[0-9a-f]{1,4})+(::)?`)
)

// masker replaces names and addresses with aliases. They are numbers and not hashes, which could be reversed by guessing.
type masker struct {
	names   map[string]string // aliases by lower-case name
	lengths []int             // the distinct lengths of the names, ascending
	aliases map[string]string // aliases of addresses and ids, by kind and value
	counts  map[string]int    // number of aliases of each kind
}

func newMasker() *masker {
	return &masker{names: map[string]string{}, aliases: map[string]string{}, counts: map[string]int{}}
}

// maskJSON masks a generic JSON value. key is the name of the field that holds it.
func (m *masker) maskJSON(key string, value any) any {
	switch v := value.(type) {
	case string:
		// Public scans and certificate logs can map a fingerprint to its host.
		if strings.HasSuffix(key, "fingerprint") {
			return removed
		}
		return m.maskText(v)
	case []any:
		for i := range v {
			v[i] = m.maskJSON(key, v[i])
		}
	case map[string]any:
		masked := map[string]any{}
		for _, name := range slices.Sorted(maps.Keys(v)) {
			nameIsData := keyedByNode(key) || strings.ContainsAny(name, "./:") || nodeID.MatchString(name)
			switch {
			case key == "labels":
				masked[m.alias("label", name)] = m.alias("label", fmt.Sprint(v[name]))
			case nameIsData:
				masked[m.maskText(name)] = m.maskJSON("", v[name])
			default:
				// The name of a field stays, even if a node has the same one.
				masked[name] = m.maskJSON(name, v[name])
			}
		}
		return masked
	}
	return value
}

// maskText removes the prompts and secrets from a text, and replaces its ids, addresses and names with aliases.
func (m *masker) maskText(text string) string {
	text = withoutPrompts(text)
	text = credential.ReplaceAllString(text, removed)
	text = urlParts.ReplaceAllStringFunc(text, withoutURLSecrets)
	text = nodeID.ReplaceAllStringFunc(text, func(id string) string { return m.alias("id", id) })
	text = ipv4.ReplaceAllStringFunc(text, m.maskIP)
	text = ipv6.ReplaceAllStringFunc(text, m.maskIP)
	text = m.maskMACs(text)
	text = withoutHomes(text)
	return m.replaceNames(text)
}

// withoutPrompts finds the first engine error in a text that may quote a prompt, and replaces it and the rest of the text by a summary.
func withoutPrompts(text string) string {
	for _, match := range engineError.FindAllStringIndex(text, -1) {
		end := match[1]
		if quoted := text[end:]; !logfile.IsLoadError(quoted) {
			return text[:end] + logfile.Summary(quoted)
		}
	}
	return text
}

func (m *masker) maskMACs(text string) string {
	return macAddress.ReplaceAllStringFunc(text, func(mac string) string { return m.alias("mac", mac) })
}

// withoutURLSecrets removes a URL's password and query, and any path that might be a token, as that of a webhook is.
func withoutURLSecrets(url string) string {
	parts := urlParts.FindStringSubmatch(url)
	scheme := parts[1]
	host := parts[2]
	rest := parts[3]
	if !apiPath.MatchString(rest) {
		rest = "/" + removed
	}
	return scheme + host + rest
}

func withoutHomes(text string) string { return home.ReplaceAllString(text, "${1}USER/") }

// maskIP masks an IP address, but keeps its kind, which explains many network problems.
func (m *masker) maskIP(text string) string {
	ip, err := netip.ParseAddr(text)
	if err != nil || ip.IsLoopback() || ip.IsUnspecified() {
		return text
	}

	kind := "public"
	switch {
	case ip.IsPrivate() || !ip.IsGlobalUnicast():
		kind = "private"
	case netip.MustParsePrefix("100.64.0.0/10").Contains(ip):
		// Tailscale uses this range too.
		kind = "cgnat"
	}

	if ip.Is6() {
		return m.alias(kind+"-ipv6", ip.String())
	}
	return m.alias(kind+"-ip", ip.String())
}

// alias returns a name such as "mac-2", which is always the same for the same value.
func (m *masker) alias(kind, value string) string {
	key := kind + " " + value
	if m.aliases[key] == "" {
		m.aliases[key] = m.newAlias(kind)
	}
	return m.aliases[key]
}

func (m *masker) newAlias(kind string) string {
	m.counts[kind]++
	return fmt.Sprintf("%s-%d", kind, m.counts[kind])
}
