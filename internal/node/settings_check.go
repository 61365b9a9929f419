package node

import (
	"net"
	"strings"

	"github.com/ollamamax/ollamamax/internal/plaintext"
)

// checkSettings finds out whether the next start would work with the configuration file as it is now. The node tells the others, so that
// the doctor reports a mistake on every machine.
func (n *Node) checkSettings() {
	mistake := ""
	if err := n.nextStart(); err != nil {
		first, _, _ := strings.Cut(err.Error(), "\n")
		mistake = plaintext.Line(first)
	}
	if mistake != n.settingsMistake() {
		n.badSettings.Store(&mistake)
		n.touch()
	}
}

// nextStart returns what would go wrong at the next start.
func (n *Node) nextStart() error {
	if n.settings.Piped() {
		return nil
	}
	next, err := n.settings.Load()
	if err == nil {
		err = next.Check()
	}
	if err != nil {
		return err
	}
	_, port, _ := net.SplitHostPort(next.API.Listen) // Check has seen it
	if _, ours, _ := net.SplitHostPort(n.Addr()); port == ours || port == "0" {
		return nil
	}
	next.P2P.Listen = nil // this node has them
	return PortsFree(next)
}

// settingsMistake returns the result of the last check, or "".
func (n *Node) settingsMistake() string {
	if mistake := n.badSettings.Load(); mistake != nil {
		return *mistake
	}
	return ""
}
