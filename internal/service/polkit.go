package service

import (
	"errors"
	"os"
	"strings"
)

const (
	ruleFile = "/etc/polkit-1/rules.d/60-" + Name + ".rules"
	ruleHead = `// Made by "ollamamax install", `
)

// allowSleep writes the polkit rule with the service's rights. Without it, logind refuses a user who has no session.
// The service never gets the right to ignore a program that forbids sleep.
func allowSleep(file string, s Service) error {
	if old, _ := os.ReadFile(file); len(old) > 0 && !strings.HasPrefix(string(old), ruleHead) { // a user's file
		return nil
	}
	actions := "inhibit-block-sleep"
	if s.Suspends {
		actions += "|suspend|suspend-multiple-sessions" // the second one while somebody is logged in
	}
	err := os.WriteFile(file, []byte(ruleHead+`which replaces this file. It follows the section sleep in `+s.Config+`.
polkit.addRule(function(action, subject) {
	if (subject.user == "`+Name+`" && /^org\.freedesktop\.login1\.(`+actions+`)$/.test(action.id)) {
		return polkit.Result.YES;
	}
});
`), 0o644)
	if errors.Is(err, os.ErrNotExist) { // the machine has no polkit, and `ollamamax doctor` says so
		return nil
	} else if err != nil {
		return err
	}
	return os.Chmod(file, 0o644) // polkit has its own user, and must read the file whatever the umask is
}

// removeRule removes what allowSleep has written.
func removeRule(file string) error {
	if text, _ := os.ReadFile(file); !strings.HasPrefix(string(text), ruleHead) { // none, or a user's
		return nil
	}
	return os.Remove(file)
}
