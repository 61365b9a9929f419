package cluster

import (
	"fmt"
	"testing"
	"time"
)

func mustApplyAt(t *testing.T, s *State, at time.Time, c Command) *State {
	t.Helper()
	c.At = at
	next, err := s.Apply(c)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func signOutOf(key string, s Session, at time.Time) Command {
	return Command{EndSessions: &EndSessions{Key: key, SignOuts: SignOuts{Sessions: []Session{s}, At: at}}}
}

func TestEndlessSignOutsNeitherGrowTheStateNorReviveASession(t *testing.T) {
	at := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	s := mustApplyAt(t, NewState(), at, NewFound(at, "a", "a", nil))

	var ended []Session
	for i := range 1000 {
		at = at.Add(time.Second)
		session := Session{ID: fmt.Sprint(i), Began: at.Unix()}
		ended = append(ended, session)
		s = mustApplyAt(t, s, at, signOutOf("guest", session, at))
	}
	if got := len(s.SignOuts["guest"].Sessions); got != maxSignOuts {
		t.Errorf("got %d sessions in the State, want %d", got, maxSignOuts)
	}
	for _, session := range ended {
		if !s.SignOuts["guest"].Ended(session) {
			t.Fatalf("got the valid session %v, want it to stay ended", session)
		}
	}
	if fresh := (Session{ID: "new", Began: at.Unix()}); s.SignOuts["guest"].Ended(fresh) || s.SignOuts["other"].Ended(ended[0]) {
		t.Error("got an ended session, want a new one and those of other keys to be valid")
	}

	for after, wantKept := range map[time.Duration]bool{SessionTTL + time.Hour: true, keepSignOuts + time.Hour: false} {
		later := mustApplyAt(t, s, at.Add(after), signOutOf("other", Session{ID: "x"}, at.Add(after)))
		if _, isKept := later.SignOuts["guest"]; isKept != wantKept {
			t.Errorf("%v later: got kept = %v, want %v", after, isKept, wantKept)
		}
	}
}

func TestAUserOfAnEarlierReleaseKeepsTheClustersIDAsTheirAccount(t *testing.T) {
	at := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	key := func(account string) Command {
		return Command{CreateKey: &CreateKey{Key: Key{User: "ann", Role: RoleUser, Kind: SecretKey, Hash: HashSecret(account), Account: account}}}
	}

	s := mustApplyAt(t, NewState(), at, NewFound(at, "a", "a", nil))
	s = mustApplyAt(t, mustApplyAt(t, s, at, key("")), at, key("second"))
	s = mustApplyAt(t, s, at, Command{RevokeKeys: &RevokeKeys{ID: KeyID(HashSecret(""))}})
	if got := s.AccountOf("ann"); got != s.ClusterID {
		t.Errorf("with a new key: got %q, want %q", got, s.ClusterID)
	}

	s = mustApplyAt(t, mustApplyAt(t, s, at, Command{RevokeKeys: &RevokeKeys{User: "ann"}}), at, key("next"))
	if got := s.AccountOf("ann"); got != "next" {
		t.Errorf("the next user of that name: got %q, want %q", got, "next")
	}
}
