package setup

import (
	"errors"
	"testing"
)

func TestTheLockHasOneHolderAndOutlivesNone(t *testing.T) {
	for range 2 {
		unlock, err := theseServices{}.Lock()
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if _, err := (theseServices{}).Lock(); !errors.Is(err, errLocked) {
				t.Errorf("a second holder: got %v, want %v", err, errLocked)
			}
		}
		unlock()
	}
}
