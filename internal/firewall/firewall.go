// Package firewall reads and changes the inbound rules of Windows Firewall for one program.
//
// A port whose clients must authenticate is opened on all networks, and any other port only on Private and Domain networks. Existing rules
// are never changed, because a user may have chosen them. Only the block rules that Windows adds when its own question is cancelled give way
// to ours. Rules are read from the registry, whose text is the same in every language.
//
// Start reading at State. Only firewall_windows.go talks to Windows.
package firewall

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// RuleName is the name of every rule that OllamaMax adds.
const RuleName = "OllamaMax"

// Profiles is a set of the kinds of network that Windows distinguishes. The values are those of NET_FW_PROFILE_TYPE2.
type Profiles uint8

// The profiles of Windows Firewall.
const (
	Domain Profiles = 1 << iota
	Private
	Public

	AllProfiles = Domain | Private | Public
)

// The protocols of a Port.
const (
	TCP = "TCP"
	UDP = "UDP"
)

// Port is a port on which a node listens, or would listen once it is exposed.
type Port struct {
	Protocol  string
	Number    int
	IsKeyless bool // whoever reaches it can use the models
}

// String returns the form that ParsePort reads, such as TCP/11436 or TCP/11434/keyless.
func (p Port) String() string {
	text := p.Protocol + "/" + strconv.Itoa(p.Number)
	if p.IsKeyless {
		text += "/keyless"
	}
	return text
}

// ParsePort is the inverse of Port.String.
func ParsePort(text string) (Port, error) {
	rest, isKeyless := strings.CutSuffix(text, "/keyless")
	protocol, digits, _ := strings.Cut(rest, "/")
	number, err := strconv.ParseUint(digits, 10, 16)

	isKnown := protocol == TCP || protocol == UDP
	if err != nil || number == 0 || !isKnown {
		return Port{}, fmt.Errorf("%q is not a port such as TCP/11436", text)
	}
	return Port{Protocol: protocol, Number: int(number), IsKeyless: isKeyless}, nil
}

// State is what the firewall does with connections to one program.
type State struct {
	Program  string
	Rules    []Rule   // those that apply to Program
	Networks Profiles // of the connected networks; 0 if they are unknown
	Off      Profiles // where the firewall is turned off
}

// Missing returns the ports for which no rule allows anything, or which a cancelled question has blocked. A rule that a user has narrowed or
// turned off is not missing.
func (s State) Missing(ports []Port) []Port {
	cancelled := State{Rules: s.cancelledRules()}
	return slices.DeleteFunc(slices.Clone(ports), func(p Port) bool {
		return cancelled.Blocked(p) == 0 && slices.ContainsFunc(s.Rules, func(r Rule) bool { return r.Allows && r.covers(p) })
	})
}

// cancelledRules returns the block rules that Windows has added because its question was cancelled. If the user has allowed some networks
// there, the rules that block the others are a choice.
func (s State) cancelledRules() []Rule {
	rules := slices.DeleteFunc(slices.Clone(s.Rules), func(r Rule) bool { return !r.isFromPrompt })
	if slices.ContainsFunc(rules, func(r Rule) bool { return r.Allows }) {
		return nil
	}
	return rules
}

// Admitted returns the profiles in which the rules let connections to a port in. A rule that blocks overrides those that allow.
func (s State) Admitted(p Port) Profiles { return s.profilesWhere(p, true) &^ s.Blocked(p) }

// Blocked returns the profiles in which a rule blocks a port.
func (s State) Blocked(p Port) Profiles { return s.profilesWhere(p, false) }

func (s State) profilesWhere(p Port, allows bool) (profiles Profiles) {
	for _, r := range s.Rules {
		if r.IsActive && r.Allows == allows && r.covers(p) {
			profiles |= r.Profiles
		}
	}
	return profiles
}

// HasOurRules reports whether OllamaMax has added a rule for the program.
func (s State) HasOurRules() bool {
	return slices.ContainsFunc(s.Rules, func(r Rule) bool { return r.Name == RuleName && r.Program != "" })
}

// Change is a change of the rules for one program.
type Change struct {
	Program string
	Open    []Port // each gets a rule, unless it has one
	Remove  bool   // deletes the rules that OllamaMax has added
}

// commands returns the arguments of each netsh command that makes the change in a firewall. Any change undoes a cancelled question.
func (c Change) commands(s State) (commands [][]string) {
	rule := func(verb, name string, more ...string) []string {
		return append([]string{"advfirewall", "firewall", verb, "rule", "name=" + name, "dir=in", "program=" + c.Program}, more...)
	}

	deleted := map[string]bool{}
	for _, r := range s.cancelledRules() {
		deleted[r.Name] = true
	}
	if c.Remove {
		deleted[RuleName] = true
	}
	for _, name := range slices.Sorted(maps.Keys(deleted)) {
		commands = append(commands, rule("delete", name))
	}

	// Netsh deletes by name, and Windows names its rules after the program's description, so ours may be gone with them.
	s.Rules = slices.DeleteFunc(slices.Clone(s.Rules), func(r Rule) bool { return deleted[r.Name] && r.Program != "" })
	for _, p := range s.Missing(c.Open) {
		profile := "any"
		if p.IsKeyless {
			profile = "private,domain"
		}
		commands = append(commands,
			rule("add", RuleName, "action=allow", "protocol="+p.Protocol, "localport="+strconv.Itoa(p.Number), "profile="+profile))
	}
	return commands
}
