package cluster

import (
	"strings"
	"testing"
	"time"
)

func TestAdminIsShortForAdministrator(t *testing.T) {
	if role, err := ParseRole("Admin"); role != RoleAdministrator || err != nil {
		t.Errorf("got %q, %v", role, err)
	}
}

func TestALimitErrorNamesItsKindOfLimit(t *testing.T) {
	for want, limit := range map[string]Limit{
		"rate limit of 5/m":              {Of: LimitedRequests, Count: 5, Per: time.Minute},
		"daily quota of 5 tokens/d":      {Of: LimitedTokens, Count: 5, Per: PerDay},
		"concurrency limit of 5 streams": {Of: LimitedStreams, Count: 5},
	} {
		err := &LimitError{Limit: limit, Who: "alice"}
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want %q", err, want)
		}
	}
}
