//go:build windows

package main

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/windows/registry"
)

const rulesKey = `SYSTEM\CurrentControlSet\Services\SharedAccess\Parameters\FirewallPolicy\FirewallRules`

// saveInRegistry replaces the rules in the registry. With the argument id, which netsh lacks, a test imitates a rule of Windows' own.
func saveInRegistry(rules []rule) error {
	if err := registry.DeleteKey(registry.LOCAL_MACHINE, rulesKey); err != nil && !errors.Is(err, registry.ErrNotExist) {
		return err
	}
	key, _, err := registry.CreateKey(registry.LOCAL_MACHINE, rulesKey, registry.SET_VALUE)
	if err != nil {
		return err
	}
	defer key.Close()

	for i, r := range rules {
		if err := key.SetStringValue(cmp.Or(r["id"], fmt.Sprintf("{%d}", i)), r.registryText()); err != nil {
			return err
		}
	}
	return nil
}

// registryText returns the rule in the grammar of MS-GPFAS 2.2.2.19.
func (r rule) registryText() string {
	words := map[string]string{
		"allow": "Allow", "block": "Block", "in": "In", "out": "Out", "tcp": "6", "udp": "17",
		"domain": "Domain", "private": "Private", "public": "Public",
	}
	text := "v2.30|"
	add := func(name, value string) {
		if value != "" {
			text += name + "=" + value + "|"
		}
	}

	add("Action", words[strings.ToLower(r["action"])])
	add("Active", "TRUE")
	add("Dir", words[strings.ToLower(r["dir"])])
	add("Protocol", words[strings.ToLower(r["protocol"])])
	for profile := range strings.SplitSeq(strings.ToLower(r["profile"]), ",") {
		add("Profile", words[profile])
	}
	add("LPort", r["localport"])
	add("App", r["program"])
	add("Name", r["name"])
	return text
}
