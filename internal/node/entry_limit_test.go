package node

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/mesh"
)

func TestANodeSaysOnceThatItsEntryIsTooLarge(t *testing.T) {
	var log bytes.Buffer
	var data []byte
	entry := reportingLargeEntry(slog.New(slog.NewTextHandler(&log, nil)), func() (uint64, []byte) { return 1, data })
	for _, step := range []struct{ over, reports int }{{0, 0}, {1, 1}, {2, 1}, {0, 1}, {1, 2}} {
		data = make([]byte, mesh.MaxEntry+step.over)
		if _, got := entry(); len(got) != len(data) || strings.Count(log.String(), "limit of 4 MiB") != step.reports {
			t.Fatalf("%+v: %s", step, &log)
		}
	}
}
