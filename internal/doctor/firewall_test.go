package doctor

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/firewall"
)

func TestTheFirewallIsReportedOnlyWhereItMatters(t *testing.T) {
	const (
		program = `C:\a b\ollamamax.exe`
		wide    = "Action=Allow|Active=TRUE|Dir=In|App=" + program + "|"
		blocks  = "Action=Block|Active=TRUE|Dir=In|Profile=Public|App=" + program + "|"
		byHand  = "Action=Allow|Active=TRUE|Dir=In|Protocol=6|LPort=11434|"

		public  = firewall.Public
		private = firewall.Private
	)
	usual := []string{wide + "LPort=11436|", wide + "Profile=Private|Profile=Domain|LPort=11434|"}
	keyless := []firewall.Port{{Protocol: firewall.TCP, Number: 11434, IsKeyless: true}}

	for name, tc := range map[string]struct {
		rules         []string
		clients       []firewall.Port
		networks, off firewall.Profiles
		want          string // in the only finding
		isWarning     bool
	}{
		"a normal installation":            {usual, nil, public, 0, "", false},
		"exposed at home":                  {usual, keyless, private, 0, "", false},
		"exposed on a Public network":      {usual, keyless, public, 0, "blocks clients of port 11434", true},
		"beside a Private network":         {usual, keyless, public | private, 0, "blocks clients of port 11434", false},
		"with the firewall off":            {usual, keyless, public, public, "", false},
		"opened by the user's own rule":    {append(usual, byHand), keyless, public, 0, "", false},
		"a wide rule that exposes nothing": {[]string{wide}, nil, public, 0, "", false},
		"a wide rule and an open port":     {[]string{wide}, keyless, private, 0, `name=all dir=in 'program=C:\a b\ollamamax.exe'`, true},
		"a cancelled question":             {append(usual, blocks), nil, public, 0, "blocks port 11436", true},
		"blocked only elsewhere":           {append(usual, blocks), nil, private, 0, "", false},
		"a refused prompt":                 {nil, nil, private, 0, "run `ollamamax install`", false},
		"no rules and no firewall":         {nil, nil, private, firewall.AllProfiles, "", false},
	} {
		t.Run(name, func(t *testing.T) {
			rules := firewall.RulesFor(program, tc.rules, strings.Clone)
			findings := Firewall{
				Program: program, Rules: rules, Networks: tc.networks, Off: tc.off,
				IsPerUser: true,
				Clients:   tc.clients,
				Nodes:     []firewall.Port{{Protocol: firewall.TCP, Number: 11436}},
			}.Diagnose()

			if tc.want == "" && len(findings) == 0 {
				return
			}
			if tc.want == "" || len(findings) != 1 {
				t.Fatalf("got %v, want %q", findings, tc.want)
			}
			if f := findings[0]; !strings.Contains(f.What+f.Remedy, tc.want) || f.Warning != tc.isWarning || f.Problem() {
				t.Errorf("got %v, want %q and warning=%v", f, tc.want, tc.isWarning)
			}
		})
	}
}
