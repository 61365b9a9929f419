package main

import "testing"

func TestAProgramOfGoInstallHasTheVersionOfItsPackages(t *testing.T) {
	for module, want := range map[string]string{
		"v0.0.0-20261226095400-90d8b2e01234":       "90d8b2e",
		"v0.0.0-20261226095400-90d8b2e01234+dirty": "90d8b2e-dirty",
		"v1.2.0":  "v1.2.0",
		"(devel)": "dev",
	} {
		if got := versionOf(module); got != want {
			t.Errorf("%s: %s, want %s", module, got, want)
		}
	}
}
