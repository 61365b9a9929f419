package ledger

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestUsageCountsPromptsSentToAFallbackProvider(t *testing.T) {
	dir := t.TempDir()
	l := open(t, dir, Config{})
	l.End(cluster.Caller{}, "", "m", cluster.Spent{SentToFallback: true})
	l.End(cluster.Caller{}, "", "m", cluster.Spent{})
	l.saveAll()
	saved := open(t, dir, Config{}).Usage(1)
	if sum := Sum(append(saved, saved...)); len(sum) != 1 || sum[0].Requests != 4 || sum[0].ToFallback != 2 {
		t.Errorf("%+v", sum)
	}
}
