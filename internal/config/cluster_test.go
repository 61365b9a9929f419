package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestAWeakSecretOrWrongFoundersAreRefused(t *testing.T) {
	const good = "5f0c9a7e31b8d2466ea1c7f903d5b84e"
	for _, c := range []struct{ secret, founders, dns, want string }{
		{good + `\n`, "a, b", "pods", ""},
		{good, "", "pods", ""},
		{"REPLACE-ME", "a", "pods", "is a placeholder"},
		{"please-change-this-long-text-before-use", "a", "pods", "is a placeholder"},
		{good[1:], "a", "pods", "fewer than 32"},
		{good + strings.Repeat("x", maxSecret), "a", "pods", "more than 1024"},
		{strings.Repeat("0123456789", 4), "a", "pods", "is too repetitive"},
		{"abababbbaaabbabaababbbbaaaabbaabb", "a", "pods", "is too repetitive"},
		{" ", "a", "pods", "cluster.secret is empty"},
		{good, "a", "", "needs p2p.dns"},
		{good, "a, b, a", "pods", `"a" twice`},
		{good, "my box", "pods", "names of nodes"},
		{good, strings.Repeat("a, ", maxVoters) + "a", "pods", "at most 15"},
	} {
		cfg, err := checked(fmt.Sprintf("cluster: {secret: \"%s\", founders: [%s]}\np2p: {dns: [%s]}", c.secret, c.founders, c.dns))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
		if shown := fmt.Sprint(err, cfg.Masked().Cluster); strings.Contains(shown, good[1:]) {
			t.Errorf("the secret is shown: %s", shown)
		}
	}
}
