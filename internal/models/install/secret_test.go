package install_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

func TestTheSecretIsInNoErrorAndNoProgress(t *testing.T) {
	secret := manifest.NewSecret()
	temporary := "omx-" + secret + "/NEW:omx"
	for what, o := range map[string]*ollama{
		"the engine quotes it": {pull: fmt.Sprintf("{\"status\":%q}\n{\"error\":%[1]q}\n", temporary)},
		"a copy fails":         {fails: "copy " + temporary + " m:latest"},
		"a deletion fails":     {fails: "delete " + temporary},
	} {
		o.names = map[string]string{}
		i := install.New(install.Deps{Log: slog.New(slog.DiscardHandler), Engine: o, Reach: reach, Secret: secret, Follow: o.follow})
		var seen strings.Builder
		err := i.Install(t.Context(), named(t, "m"), newModel, func(record []byte) error { _, err := seen.Write(record); return err })
		if fmt.Fprint(&seen, err); err == nil || strings.Contains(seen.String(), secret) {
			t.Errorf("%s: %s", what, &seen)
		}
	}
}
