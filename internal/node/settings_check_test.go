package node

import (
	"os"
	"strings"
	"testing"
)

func TestANodeTellsWhenItsSettingsWouldStopTheNextStart(t *testing.T) {
	t.Parallel()
	n, write := openFollowing(t)
	told := func() string { return n.self().BadSettings }
	write("models: {replicsa: 3}\n")
	until(t, "the typo is told", func() bool { return strings.Contains(told(), "config.yaml:1:10: unknown setting models.replicsa") })
	write("api: {tls: {cert_file: /no/such.crt, key_file: /no/such.key}}\n")
	until(t, "the missing certificate is told", func() bool { return strings.Contains(told(), "/no/such.crt") })
	if err := os.Remove(n.settings.File().File); err != nil {
		t.Fatal(err)
	}
	until(t, "the missing file is told", func() bool { return strings.Contains(told(), "read configuration") })
	write("models: {replicas: 3}\n")
	until(t, "nothing is wrong", func() bool { return told() == "" })
}
