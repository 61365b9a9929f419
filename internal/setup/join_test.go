package setup

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAJoinWithoutAResponseNamesMacOSAsAPossibleCause(t *testing.T) {
	silent := &api.Error{Code: api.CodeInternal, Message: "join: no response"}
	refused := &api.Error{Code: cluster.ErrorCode(cluster.ErrTokenUsed), Message: "the token was used"}
	for _, c := range []struct {
		system string
		err    error
		want   bool
	}{
		{"darwin", silent, true},
		{"darwin", refused, false},
		{"linux", silent, false},
	} {
		if err := JoinFailure(c.system, c.err); strings.Contains(err.Error(), "Local Network") != c.want {
			t.Errorf("on %s: %v", c.system, err)
		}
	}
}
