package cluster

import "testing"

// Without a host, `token create` at a terminal says that nobody can reach the machine.
func TestAnAnnouncedNameIsAHost(t *testing.T) {
	if got := HostOf([]string{"/p2p/ID", "/dns4/home.example/tcp/11436/p2p/ID"}); got != "home.example" {
		t.Errorf("the host is %q", got)
	}
}
