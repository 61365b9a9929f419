package models

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/progress"
)

func TestAFailedNodeDoesNotHoldBackTheProgressOfAPull(t *testing.T) {
	said, digest := progress.New(), strings.Repeat("a", 64)
	m := newMergedProgress(said)
	m.add("dead", pullingRecord(digest, 100, 30))
	m.add("alive", pullingRecord(digest, 100, 40))
	m.forget("dead")
	m.add("alive", pullingRecord(digest, 100, 50))
	if completed, _ := said.Bytes(); completed != 50 {
		t.Errorf("the client sees %d bytes, want 50", completed)
	}
}
