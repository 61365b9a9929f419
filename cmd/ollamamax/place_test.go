package main

import (
	"errors"
	"strings"
	"testing"
)

func TestSplitTakesOneHeadNodeAndNoCopies(t *testing.T) {
	for _, flag := range []string{"--nodes=studio,tower", "--replicas=2", "--also=tower"} {
		cmd := placeCommand()
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetArgs([]string{"big", "--split", flag, "--api=http://127.0.0.1:0"})
		if err := cmd.ExecuteContext(t.Context()); !errors.As(err, new(usageError)) || !strings.Contains(err.Error(), "engine.lend") {
			t.Errorf("%s: %v", flag, err)
		}
	}
}
