package split

import "testing"

func TestTheMemoryIsRead(t *testing.T) {
	if speed := ReadSpeed(); speed < 10e6 || speed > 10e12 {
		t.Errorf("%v bytes/s", speed)
	}
}
