package page

import (
	"strings"
	"testing"
)

// The grammar of a Content-Security-Policy has no IPv6 addresses.
func TestThePolicyNamesNoIPv6Address(t *testing.T) {
	got := policy("index.html", []string{"[fd00::1]:11435", "192.0.2.1:11435"})
	if strings.Contains(got, "fd00") || !strings.Contains(got, "ws://192.0.2.1:11435") {
		t.Error(got)
	}
}
