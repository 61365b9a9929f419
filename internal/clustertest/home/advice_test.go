package home_test

import (
	"context"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
)

var advisedCommand = regexp.MustCompile("`ollamamax ([^`]+)`")

// followAdvice tries the commands that a machine's open faults advise.
func (h *home) followAdvice(m *machine) {
	for _, command := range h.advice(m) {
		err := h.tryCommand(m, strings.Fields(command))
		if err == nil {
			h.reached["advice: followed"]++
			continue
		}
		time.Sleep(2 * time.Second) // the quorum may have gone just now
		if !adviceDuringElection.Applies(m.View().Quorum) {
			h.violate("advice that fails", "`%s` on %s: %v", command, m.Name, err)
		}
	}
}

func (h *home) advice(m *machine) (commands []string) {
	faults := h.faults(m)
	if h.expectsCalm() && !h.hasNAS() {
		h.judgeFaults(m, faults)
	}

	for _, f := range faults {
		for _, found := range advisedCommand.FindAllStringSubmatch(f.Advice, -1) {
			if isOpen(f) {
				commands = append(commands, found[1])
			}
		}
	}
	return commands
}

// tryCommand leaves the home as it is. So a change without an effect stands in for one that would have an effect.
func (h *home) tryCommand(m *machine, words []string) error {
	ctx, cancel := context.WithTimeout(h.t.Context(), hour/2)
	defer cancel()
	change := api.SettingChange{Name: "schedule.affinity", Value: new("true")}
	switch words[0] {
	case "doctor", "plans", "pull", "recover": // they need no other node
		return nil
	case "remove", "rm":
	case "config": // config set --node NODE NAME VALUE
		change = api.SettingChange{Node: words[3], Name: words[4], Value: new("auto")}
	default:
		h.t.Fatalf("a fault advises `%s`, which this test cannot try", strings.Join(words, " "))
	}
	_, err := m.API().Do(ctx, http.MethodPatch, "/api/v1/cluster/config", change)
	if err != nil && m.View().Quorum && ctx.Err() == nil && !strings.Contains(err.Error(), "quorum") {
		h.violate("advice that fails", "`%s` on %s: %v", strings.Join(words, " "), m.Name, err)
	}
	return err
}
