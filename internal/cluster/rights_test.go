package cluster

import (
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// withKeys returns a State with keys whose secrets are the names in the map.
func withKeys(t *testing.T, keys map[string]Key) (*State, func(ChangeRights) error) {
	t.Helper()
	s, do := keyed(t)
	at := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	for secret, k := range keys {
		k.Hash = HashSecret(secret)
		if err := do(at, Command{CreateKey: &CreateKey{Key: k}}); err != nil {
			t.Fatal(err)
		}
	}
	return s, func(c ChangeRights) error { return do(at.Add(time.Hour), Command{ChangeRights: &c}) }
}

func idOf(secret string) string { return KeyID(HashSecret(secret)) }

func TestAChangeOfRightsTouchesOnlyWhatItNames(t *testing.T) {
	limits := []Limit{{Of: LimitedStreams, Count: 2}}
	s, change := withKeys(t, map[string]Key{
		"phone":  {User: "ann", Role: RoleUser, Kind: SecretKey, Models: JoinNoFallback([]string{"llama*"}, true), Limits: limits},
		"letter": {User: "ann", Role: RoleViewer, Kind: Invitation},
		"other":  {User: "bob", Role: RoleUser, Kind: SecretKey},
	})
	before := *s
	if err := change(ChangeRights{User: "ann", Role: new(RoleOperator), Models: &[]string{}}); err != nil {
		t.Fatal(err)
	}
	if err := change(ChangeRights{ID: idOf("letter"), Priority: new(Low)}); err != nil {
		t.Fatal(err)
	}
	phone, letter, other := before.Keys[idOf("phone")], before.Keys[idOf("letter")], before.Keys[idOf("other")]
	if phone.Role != RoleUser {
		t.Error("the earlier State has changed")
	}
	phone.Role, phone.Models = RoleOperator, JoinNoFallback(nil, true)
	letter.Role, letter.Priority = RoleOperator, Low
	if diff := cmp.Diff(map[string]Key{phone.ID: phone, letter.ID: letter, other.ID: other}, s.Keys); diff != "" {
		t.Error(diff)
	}
	for want, c := range map[error]ChangeRights{ErrKeyUnknown: {User: "eve"}, ErrBadCommand: {User: "ann", Role: new(UserRole("king"))}} {
		if err := change(c); !errors.Is(err, want) {
			t.Errorf("%+v: %v, want %v", c, err, want)
		}
	}
}

func TestTheLastAdministratorStays(t *testing.T) {
	_, change := withKeys(t, map[string]Key{
		"ann":     {User: "ann", Role: RoleAdministrator, Kind: SecretKey},
		"bob":     {User: "bob", Role: RoleAdministrator, Kind: SecretKey},
		"invited": {User: "cy", Role: RoleAdministrator, Kind: Invitation},
		"narrow":  {User: "di", Role: RoleAdministrator, Kind: SecretKey, Models: []string{"llama*"}},
		"expired": {User: "ed", Role: RoleAdministrator, Kind: SecretKey, ExpiresAt: time.Date(2026, 1, 2, 0, 1, 0, 0, time.UTC)},
	})
	for _, step := range []struct {
		name   string
		change ChangeRights
		want   error
	}{
		{"one of two", ChangeRights{User: "bob", Role: new(RoleUser), KeepAdministrator: true}, nil},
		{"the last one", ChangeRights{User: "ann", Role: new(RoleOperator), KeepAdministrator: true}, ErrNotAllowed},
		{"her models", ChangeRights{ID: idOf("ann"), Models: &[]string{"m"}, KeepAdministrator: true}, ErrNotAllowed},
		{"her reserves", ChangeRights{User: "ann", NoFallback: new(true), KeepAdministrator: true}, nil},
		{"by the owner of a machine", ChangeRights{User: "ann", Role: new(RoleUser)}, nil},
	} {
		if err := change(step.change); !errors.Is(err, step.want) {
			t.Errorf("%s: %v, want %v", step.name, err, step.want)
		}
	}
}
