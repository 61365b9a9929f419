package setup

import (
	"cmp"
	"errors"
	"strconv"

	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/connect"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// Request is what the user asks of a command. The zero value is a script's `install` or `uninstall` without flags.
type Request struct {
	Screen Screen

	// Settings has the values of --listen, --always-on and the engine's flags. An empty one is left as it is.
	Settings  config.Config
	Kind      Kind
	TakePort  TakePort
	JoinToken string

	// IsClient asks for the connect service instead of a node. Connection has its flags, and is empty for a plain upgrade.
	IsClient   bool
	Connection connect.Config

	// Force uninstalls a node even if it cannot leave its cluster.
	Force bool
}

// Screen is where a command's output goes.
type Screen int

// The screens.
const (
	Script   Screen = iota // a pipe or a file, which nobody reads meanwhile
	Terminal               // the user can repeat the command with other flags
	Window                 // of a double click, or of Windows' list of installed apps, where there are no flags
)

// Kind is the kind of installation on Windows. Other systems have only a service.
type Kind int

// The kinds.
const (
	SameKind Kind = iota // the installed one, or else the one for which the user has the rights
	PerUser
	ForMachine
)

// TakePort is the value of --take-port: "true", "false", the HOST:PORT that the user has named, or "" without the flag.
// It is a pflag.Value.
type TakePort string

// Set parses the flag's value.
func (v *TakePort) Set(text string) error {
	if on, err := strconv.ParseBool(text); err == nil {
		*v = TakePort(strconv.FormatBool(on))
		return nil
	}

	address := config.ListenAddress(text, netx.OllamaPort)
	if !config.IsTakePortAddress(address) {
		return errors.New("use true, false, or an IP address such as 0.0.0.0; the port is always 11434")
	}
	*v = TakePort(address)
	return nil
}

func (v TakePort) String() string { return cmp.Or(string(v), "false") }

// Type makes the help show the flag without a value.
func (TakePort) Type() string { return "bool" }

// IsOn reports whether the flag asks for the port.
func (v TakePort) IsOn() bool { return v.String() != "false" }

// Address returns api.take_port as the flag changes it. A flag without an address keeps the configured one.
func (v TakePort) Address(configured string) string {
	if v == "true" && configured != "" {
		return configured
	}
	return config.TakePortAddress(v.String())
}
