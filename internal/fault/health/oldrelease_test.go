package health

import (
	"fmt"
	"io"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestTheOldReleaseStaysTheReasonUntilItsProcessEnds(t *testing.T) {
	d := New(Deps{})
	for _, step := range []struct{ evidence, want error }{
		{fmt.Errorf("dial a: %w", cluster.ErrOldRelease), cluster.ErrOldRelease},
		{io.EOF, cluster.ErrOldRelease},
		{ErrRefused, ErrRefused},
	} {
		d.Broke("a", step.evidence)
		if got, why, _ := d.Judge("a"); got != cluster.Dead || why.Text != step.want.Error() {
			t.Errorf("after %q the node is %s: %s", step.evidence, got, why)
		}
	}
}
