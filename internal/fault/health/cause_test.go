package health

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestTheCauseOfADeathIsWhatTheMachineHasShown(t *testing.T) {
	unreachable := errors.New("unreachable")
	for name, tc := range map[string]struct {
		silence time.Duration // before the first error
		errs    []error       // nil is a dial that has timed out
		want    cluster.Cause
	}{
		"a power cut":                      {0, []error{nil}, cluster.CauseOther},
		"a crash":                          {0, []error{ErrClosed, ErrRefused}, cluster.CauseRefused},
		"a crash behind a silent firewall": {0, []error{ErrClosed, nil, unreachable}, cluster.CauseClosed},
		"a crash, and then a shutdown":     {0, []error{ErrClosed, ErrRefused, nil}, cluster.CauseClosed},
		"a boot after a power cut":         {time.Minute, []error{ErrClosed}, cluster.CauseOther},
		"on without a node, and then off":  {time.Minute, []error{ErrRefused, nil}, cluster.CauseOther},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := New(Deps{})
			d.Heard("a", false, time.Now())
			time.Sleep(tc.silence)
			for _, err := range tc.errs {
				if err == nil {
					d.DialTimedOut("a", unreachable)
				} else {
					d.Broke("a", err)
				}
			}

			time.Sleep(DeadAfter)
			if got, why, _ := d.Judge("a"); got != cluster.Dead || why.Cause != tc.want {
				t.Errorf("%s: got %s with %+v, want dead with the cause %s", name, got, why, tc.want)
			}
		})
	}
}
