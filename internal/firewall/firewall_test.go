package firewall

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const program = `C:\Program Files\OllamaMax\ollamamax.exe`

func stateWith(texts ...string) State {
	expand := strings.NewReplacer("%ProgramFiles%", `C:\Program Files`).Replace
	return State{Program: program, Rules: RulesFor(program, texts, expand)}
}

func TestRulesAreReadAsWindowsAppliesThem(t *testing.T) {
	const (
		allow = "v2.30|Action=Allow|Active=TRUE|Dir=In|"
		block = "v2.10|Action=Block|Active=TRUE|Dir=In|"
		ours  = "App=" + program + "|Name=OllamaMax|"
	)
	port := Port{Protocol: TCP, Number: 11434}

	for name, tc := range map[string]struct {
		rules     []string
		admitted  Profiles
		isMissing bool
	}{
		"no rule":               {nil, 0, true},
		"that of 0.9.0":         {[]string{allow + ours}, AllProfiles, false},
		"a narrow one":          {[]string{allow + "Protocol=6|Profile=Domain|Profile=Private|LPort=11434|" + ours}, Domain | Private, false},
		"in lower case":         {[]string{allow + "Protocol=6|Profile=Public|App=" + strings.ToLower(program) + "|"}, Public, false},
		"with a variable":       {[]string{allow + `App=%ProgramFiles%\OllamaMax\ollamamax.exe|`}, AllProfiles, false},
		"a range for any one":   {[]string{allow + "Protocol=6|LPort=80|LPort2_10=11000-12000|"}, AllProfiles, false},
		"turned off":            {[]string{"v2.30|Action=Allow|Active=FALSE|Dir=In|" + ours}, 0, false},
		"blocked on Public":     {[]string{allow + ours, block + "Profile=Public|" + ours}, Domain | Private, false},
		"only blocked":          {[]string{block + ours}, 0, true},
		"another port":          {[]string{allow + "Protocol=6|LPort=1143|LPort=RPC|" + ours}, 0, true},
		"another protocol":      {[]string{allow + "Protocol=17|LPort=11434|" + ours}, 0, true},
		"another user's":        {[]string{allow + `App=C:\Users\b\ollamamax.exe|Name=OllamaMax|`}, 0, true},
		"outbound":              {[]string{"v2.30|Action=Allow|Active=TRUE|Dir=Out|" + ours}, 0, true},
		"for other subjects":    {[]string{allow + "AppPkgId=S-1-15-2-1|", allow + "Protocol=6|LPort=11434|Svc=x|", allow}, 0, true},
		"texts that are no one": {[]string{"", "|=|", "Dir=In|LPort=-|"}, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := stateWith(tc.rules...)
			isMissing := len(s.Missing([]Port{port})) == 1
			if got := s.Admitted(port); got != tc.admitted || isMissing != tc.isMissing {
				t.Errorf("got the profiles %03b and missing=%v, want %03b and %v", got, isMissing, tc.admitted, tc.isMissing)
			}
		})
	}
}

func TestOnlyPortsWithKeysAreOpenedOnPublicNetworks(t *testing.T) {
	var got []string
	for _, args := range (Change{Program: "a b", Open: []Port{{UDP, 11436, false}, {TCP, 11434, true}}, Remove: true}).commands(State{}) {
		got = append(got, strings.Join(args[2:], "|"))
	}

	want := []string{
		"delete|rule|name=OllamaMax|dir=in|program=a b",
		"add|rule|name=OllamaMax|dir=in|program=a b|action=allow|protocol=UDP|localport=11436|profile=any",
		"add|rule|name=OllamaMax|dir=in|program=a b|action=allow|protocol=TCP|localport=11434|profile=private,domain",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestAPortSurvivesTheCommandLine(t *testing.T) {
	for _, want := range []Port{{TCP, 11434, true}, {UDP, 5353, false}} {
		if got, err := ParsePort(want.String()); got != want || err != nil {
			t.Errorf("got %v and the error %v, want %v", got, err, want)
		}
	}
	for _, text := range []string{"", "TCP", "TCP/0", "TCP/65536", "ICMP/1", "TCP/1/open", "TCP/1 profile=any"} {
		if got, err := ParsePort(text); err == nil {
			t.Errorf("%q: got %v, want an error", text, got)
		}
	}
}

func TestOnlyTheBlockRulesOfACancelledQuestionGiveWay(t *testing.T) {
	rule := func(name string, allows, isFromPrompt bool) Rule {
		return Rule{Name: name, Program: program, Allows: allows, IsActive: true, Profiles: Private, isFromPrompt: isFromPrompt}
	}
	ours := rule(RuleName, true, false)
	cancelled := rule(RuleName, false, true)

	for name, tc := range map[string]struct {
		rules []Rule
		want  string
	}{
		"cancelled":                       {[]Rule{cancelled, cancelled}, "delete name=OllamaMax, add name=OllamaMax"},
		"cancelled, beside our rule":      {[]Rule{cancelled, ours}, "delete name=OllamaMax, add name=OllamaMax"},
		"cancelled, under another name":   {[]Rule{rule("ollamamax.exe", false, true), ours}, "delete name=ollamamax.exe"},
		"allowed on only some networks":   {[]Rule{cancelled, rule(RuleName, true, true)}, ""},
		"blocked by a rule of the user's": {[]Rule{rule("Mine", false, false), ours}, ""},
	} {
		s := State{Program: program, Rules: tc.rules}
		open := s.Missing([]Port{{Protocol: TCP, Number: 11436}})
		var got []string
		if len(open) > 0 {
			for _, args := range (Change{Program: program, Open: open}).commands(s) {
				got = append(got, args[2]+" "+args[4])
			}
		}
		if got := strings.Join(got, ", "); got != tc.want {
			t.Errorf("%s: got the commands %q, want %q", name, got, tc.want)
		}
	}
}
