package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// An owner's setting protects a machine from the rest of the cluster. Its value is stored on the node and not in the cluster's state, which
// any admin can change. Like a shared value, it replaces the default, but not a value from the node's file.

// FromOwner is the source of a value that the machine's owner has set on the running node.
const FromOwner = "owner"

// The paths of two of the owner's settings.
const (
	DiskReserveSetting = "models.disk_reserve_bytes"
	ShareSetting       = "models.share"
)

// IsOwnerSetting reports whether a machine's owner can change a setting on the running node.
func IsOwnerSetting(path string) bool {
	return slices.Contains([]string{"models.manual", ShareSetting, DiskReserveSetting}, path)
}

// CheckOwnerValue returns an error if a value for an owner's setting is invalid or would be misread.
func CheckOwnerValue(path, text string) error {
	c := Default()
	if err := c.applyOwnerValue(path, text); err != nil {
		return err
	}
	return errors.Join(c.misread()...)
}

// WithOwnerValues returns the configuration with the owner's values, given by path, in the place of its defaults.
func (c Config) WithOwnerValues(values map[string]string) Config {
	for path, text := range values {
		next := c
		// A value was checked before it was stored, so only a newer version or an editor can have left one that fails.
		if c.Sources[path] == "" && next.applyOwnerValue(path, text) == nil {
			c = next
		}
	}
	return c
}

// applyOwnerValue sets one value. It copies the Sources before it changes them.
func (c *Config) applyOwnerValue(path, text string) error {
	if !IsOwnerSetting(path) {
		return errors.New("a machine's owner can set only models.manual, " + ShareSetting + " and " + DiskReserveSetting + " in this way")
	}
	value, err := parseShared(Shared{Path: path}, cluster.Setting{Name: path, Value: text})
	if err != nil {
		return fmt.Errorf("%s: %s", path, hideSecrets(err.Error()))
	}
	c.setting(path).Set(value)

	sources := Sources{}
	maps.Copy(sources, c.Sources)
	sources[path] = FromOwner
	c.Sources = sources
	return c.Models.Validate()
}
