package doctor

import (
	"errors"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAdviceForAPerUserNodeNeedsNoAdministratorAndNoService(t *testing.T) {
	n := &cluster.Node{Name: "pc", PerUser: true}
	n.Engine = &cluster.Engine{}
	n.OS = "windows"
	stopped := Stopped{OS: "windows", IsPerUser: true, RequestErr: errors.New("refused")}
	installed := stopped
	installed.Installed = true
	ended := installed
	ended.WasEnded = true

	for _, advice := range []string{
		howToReadModels(n, n.HowToRestartOllamaMax()), stopped.Diagnose().Remedy, installed.Diagnose().Remedy, ended.Diagnose().Remedy,
	} {
		isForService := strings.Contains(advice, "administrator") || strings.Contains(advice, "-Service") || strings.Contains(advice, "icacls")
		if isForService || !strings.Contains(advice, "`ollamamax install`") {
			t.Errorf("got %q, want a plain `ollamamax install`", advice)
		}
	}
}

// Windows Firewall hides a closed port, so a PC at its login screen is as silent as one without power.
func TestAdviceForASilentWindowsNodeCoversAPCThatIsOn(t *testing.T) {
	n := &cluster.Node{ID: "pc", Name: "pc", PerUser: true, Condition: cluster.Dead}
	n.OS = "windows"

	_, remedy, _ := absence(api.Status{Quorum: true}, api.Network{}, n)
	if want := "If it is on, log in on pc"; !strings.Contains(remedy, want) {
		t.Errorf("got %q, want %q", remedy, want)
	}
}
