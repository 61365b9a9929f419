package node_test

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

const schemaNamesFile = "testdata/schema-names.txt"

func TestOpenAPISchemasKeepTheirExplicitNames(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		_, schemas := openAPIOf(t, c.Add())
		names := slices.Sorted(maps.Keys(gjson.Parse(schemas).Map()))
		if *update {
			if err := os.WriteFile(schemaNamesFile, []byte(strings.Join(names, "\n")+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		golden, err := os.ReadFile(schemaNamesFile)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(strings.Fields(string(golden)), names); diff != "" {
			t.Errorf("the schema names differ from %s (-recorded +now):\n%s\n"+
				"Removing or changing a name breaks a release's promise to generated clients.\n"+
				"If you only added names, run: go test ./internal/node -run ExplicitNames -update", schemaNamesFile, diff)
		}
	})
}
