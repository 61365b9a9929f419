package cluster

import (
	"fmt"
	"regexp"
	"strings"
)

// The limits of a node's engines beside its main one.
const (
	MaxOtherEngines = 16
	MaxEngineName   = 40 // bytes
)

// MainEngine is what users call the engine whose name is "".
const MainEngine = "main"

var engineName = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?$`)

// CheckEngineName returns a human-readable error if an engine cannot have the name. A valid name fits into a header, a URL and a path.
func CheckEngineName(name string) error {
	if len(name) > MaxEngineName || !engineName.MatchString(name) {
		return fmt.Errorf("the name is not valid: give 1 to %d letters, digits, dots, dashes and underscores, "+
			"with a letter or a digit at both ends", MaxEngineName)
	}
	if strings.EqualFold(name, MainEngine) {
		return fmt.Errorf("the name %s is reserved for the node's main engine: choose another", MainEngine)
	}
	return nil
}
