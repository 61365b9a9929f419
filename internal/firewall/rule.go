package firewall

import (
	"slices"
	"strconv"
	"strings"
)

// Rule is an inbound rule of Windows Firewall.
type Rule struct {
	Name     string
	Program  string // "" if the rule names only ports
	Allows   bool   // otherwise it blocks
	IsActive bool
	Profiles Profiles

	isFromPrompt bool     // Windows has added it after its own question, when the program first listened on the network
	protocol     string   // the IP protocol's number, or "" for all
	ports        []string // numbers, ranges and keywords; none means all
}

// RulesFor returns the inbound rules that apply to a program. Each text is a value of the registry's FirewallRules key, in the grammar of
// MS-GPFAS 2.2.2.19, such as "v2.30|Action=Allow|Active=TRUE|Dir=In|Protocol=6|LPort=80|App=C:\a.exe|Name=A|".
// expand replaces the variables in a path.
func RulesFor(program string, texts []string, expand func(string) string) (rules []Rule) {
	for _, text := range texts {
		r, isRelevant := parseRule(text)
		namesProgram := strings.EqualFold(r.Program, program) || strings.EqualFold(expand(r.Program), program)

		// Windows has many rules without a program and without a port, which have conditions that are not read here.
		namesOnlyPorts := r.Program == "" && len(r.ports) > 0
		if isRelevant && (namesProgram || namesOnlyPorts) {
			rules = append(rules, r)
		}
	}
	return rules
}

// parseRule reads a rule. isRelevant is false for an outbound rule, and for one that is meant for a service or a packaged app.
func parseRule(text string) (r Rule, isRelevant bool) {
	fields := map[string][]string{}
	for field := range strings.SplitSeq(text, "|") {
		name, value, _ := strings.Cut(field, "=")
		fields[name] = append(fields[name], value)
	}
	field := func(name string) string { return strings.Join(fields[name], "|") }

	r = Rule{
		Name:     field("Name"),
		Program:  field("App"),
		Allows:   !strings.EqualFold(field("Action"), "Block"),
		IsActive: strings.EqualFold(field("Active"), "TRUE"),
		protocol: field("Protocol"),
		ports:    slices.Concat(fields["LPort"], fields["LPort2_10"], fields["LPort2_20"]),
	}
	for _, name := range fields["Profile"] {
		r.Profiles |= map[string]Profiles{"domain": Domain, "private": Private, "public": Public}[strings.ToLower(name)]
	}
	if len(fields["Profile"]) == 0 {
		r.Profiles = AllProfiles
	}

	isForOthers := field("Svc")+field("AppPkgId")+field("PFN") != ""
	return r, strings.EqualFold(field("Dir"), "In") && !isForOthers
}

// covers reports whether the rule is about a port.
func (r Rule) covers(p Port) bool {
	protocol := map[string]string{TCP: "6", UDP: "17"}[p.Protocol]
	if r.protocol != "" && r.protocol != protocol {
		return false
	}
	return len(r.ports) == 0 || slices.ContainsFunc(r.ports, func(ports string) bool { return isInRange(p.Number, ports) })
}

// isInRange reports whether a text such as "80" or "5000-5020" includes a number.
func isInRange(number int, text string) bool {
	from, to, isRange := strings.Cut(text, "-")
	if !isRange {
		to = from
	}

	// A keyword such as RPC counts as 0.
	first, _ := strconv.Atoi(from)
	last, _ := strconv.Atoi(to)
	return first <= number && number <= last
}
