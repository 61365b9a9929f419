package cluster

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// keyed returns the State of a cluster with one member, and a function that applies commands to that State.
func keyed(t *testing.T) (s *State, do func(at time.Time, c Command) error) {
	t.Helper()
	s, err := NewState().Apply(NewFound(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), "a", "alpha", nil))
	if err != nil {
		t.Fatal(err)
	}
	held := *s
	s = &held
	return s, func(at time.Time, c Command) error {
		c.At = at
		b, err := c.Encode()
		if err != nil {
			return err
		}
		if c, err = DecodeCommand(b); err != nil {
			return err
		}
		next, err := s.Apply(c)
		*s = *next
		return err
	}
}

func TestAnInvitationGivesOneKeyEvenIfTheResponseIsLost(t *testing.T) {
	at := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	s, do := keyed(t)
	code, key := HashSecret(NewSecret()), HashSecret(NewSecret())
	invite := Command{CreateKey: &CreateKey{Key: Key{User: "alice", Role: RoleOperator, Kind: Invitation, Hash: code, Models: []string{"llama*"}, ExpiresAt: at.Add(time.Hour)}}}
	accept := func(hash []byte) Command {
		return Command{CreateKey: &CreateKey{Key: Key{Kind: SecretKey, Hash: hash}, Invitation: code}}
	}
	if err := do(at, invite); err != nil {
		t.Fatal(err)
	}
	if err := do(at.Add(time.Hour), accept(key)); !errors.Is(err, ErrKeyExpired) {
		t.Errorf("after its end: %v", err)
	}
	for range 2 {
		if err := do(at.Add(time.Minute), accept(key)); err != nil {
			t.Fatal(err)
		}
	}
	if k, err := s.FindKey(key, at.Add(time.Minute)); err != nil || k.User != "alice" || k.Role != RoleOperator || k.Kind != SecretKey || len(k.Models) != 1 || !k.ExpiresAt.IsZero() {
		t.Errorf("the key is %+v, %v", k, err)
	}
	if err := do(at.Add(time.Minute), accept(HashSecret(NewSecret()))); !errors.Is(err, ErrKeyUnknown) {
		t.Errorf("a second person: %v", err)
	}
	if err := do(at, Command{CreateKey: &CreateKey{Key: Key{Kind: SecretKey, Hash: HashSecret("x")}, Invitation: key}}); !errors.Is(err, ErrKeyUnknown) {
		t.Errorf("a key used as an invitation: %v", err)
	}
}

func TestKeysAreCreatedOnceAndRevoked(t *testing.T) {
	at := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	s, do := keyed(t)
	create := func(user, secret string, role UserRole, expires time.Time) error {
		return do(at, Command{CreateKey: &CreateKey{Key: Key{User: user, Role: role, Kind: SecretKey, Hash: HashSecret(secret), ExpiresAt: expires}}})
	}
	for range 2 {
		if err := create("alice", "one", RoleUser, at.Add(time.Hour)); err != nil {
			t.Fatal(err)
		}
	}
	if err := create("bob", "one", RoleUser, time.Time{}); !errors.Is(err, ErrKeyTaken) {
		t.Errorf("somebody else's key: %v", err)
	}
	if err := create("alice", "one", RoleAdministrator, at.Add(time.Hour)); !errors.Is(err, ErrKeyTaken) {
		t.Errorf("the same key with another role: %v", err)
	}
	for _, bad := range []Key{{User: "Alice", Role: RoleUser}, {User: "", Role: RoleUser}, {User: "a b", Role: RoleUser}, {User: "alice", Role: "king"}, {User: "alice", Role: RoleUser, Models: []string{"["}}} {
		bad.Kind, bad.Hash = SecretKey, HashSecret("bad")
		if err := do(at, Command{CreateKey: &CreateKey{Key: bad}}); !errors.Is(err, ErrBadCommand) {
			t.Errorf("%+v: %v", bad, err)
		}
	}
	if _, err := s.FindKey(HashSecret("one"), at.Add(time.Hour)); !errors.Is(err, ErrKeyExpired) {
		t.Errorf("after its end: %v", err)
	}
	for _, secret := range []string{"two", "three"} {
		if err := create("bob", secret, RoleUser, time.Time{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := do(at, Command{RevokeKeys: &RevokeKeys{ID: KeyID(HashSecret("two"))}}); err != nil || len(s.Keys) != 2 {
		t.Errorf("revoke a key: %v, %d are left", err, len(s.Keys))
	}
	if err := do(at, Command{RevokeKeys: &RevokeKeys{User: "bob"}}); err != nil || len(s.Keys) != 1 {
		t.Errorf("remove a user: %v, %d are left", err, len(s.Keys))
	}
	if err := do(at, Command{RevokeKeys: &RevokeKeys{User: "bob"}}); !errors.Is(err, ErrKeyUnknown) {
		t.Errorf("remove nobody: %v", err)
	}
}

func TestAKeysPatternsMatchAnySpellingOfAModel(t *testing.T) {
	for _, tc := range []struct {
		pattern, model string
		may            bool
	}{
		{"llama*", "llama3.2", true},
		{"llama*", "Llama3.2:1b", true},
		{"llama*", "registry.ollama.ai/library/llama3.2:latest", true},
		{"llama3.2", "llama3.2:latest", true},
		{"llama3.2:latest", "llama3.2", true},
		{"llama3.2", "llama3.2:1b", false},
		{"llama*", "hf.co/x/llama", false},
		{"hf.co/*", "hf.co/Org/Model:Q4", true},
		{"*", "hf.co/Org/Model:Q4", true},
		{"qwen?", "qwen3", true},
		{"llama*", "qwen3", false},
		{"llama*", "", false},
	} {
		if got := (Caller{Models: []string{"nothing", tc.pattern}}).MayUse(tc.model); got != tc.may {
			t.Errorf("%s for %s: %v", tc.pattern, tc.model, got)
		}
	}
	if !(Caller{}).MayUse("any") {
		t.Error("a key without patterns is for all models")
	}
}

func TestAStateIsReadBackWithAndWithoutKeys(t *testing.T) {
	s, do := keyed(t)
	before, err := s.Encode()
	if err != nil || strings.Contains(string(before), `"keys"`) {
		t.Errorf("without keys: %s %v", before, err)
	}
	if err := do(time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC), Command{CreateKey: &CreateKey{Key: Key{User: "alice", Role: RoleUser, Kind: SecretKey, Hash: HashSecret("x")}}}); err != nil {
		t.Fatal(err)
	}
	after, err := s.Encode()
	if err != nil {
		t.Errorf("with keys: %s %v", after, err)
	}
	for _, file := range [][]byte{before, after} {
		if back, err := DecodeState(file); err != nil || back.Keys == nil {
			t.Errorf("%s: %v", file, err)
		}
	}
}
