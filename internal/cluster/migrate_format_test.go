package cluster

import (
	"strings"
	"testing"
	"time"
)

func TestOnlyTheCommandsThatRelease0110IntroducedRecordItsFormat(t *testing.T) {
	alias, think := Setting{Name: "schedule.aliases.voice"}, Setting{Name: "schedule.think.voice"}
	for name, tc := range map[string]struct{ older, introduced Command }{
		"a source":    {Command{Place: &Place{}}, Command{Place: &Place{Source: ref(NodeID(""))}}},
		"stays":       {Command{Place: &Place{}}, Command{Place: &Place{Stays: ref(true)}}},
		"a lookup":    {Command{Place: &Place{}}, Command{Place: &Place{Resolved: ref(true)}}},
		"a count":     {Command{Place: &Place{}}, Command{Place: &Place{Counted: true}}},
		"a repair":    {Command{Place: &Place{Replaces: []Consent{{}}}}, Command{Place: &Place{Replaces: []Consent{{Damaged: true}}}}},
		"a deletion":  {Command{Forget: &Forget{}}, Command{Forget: &Forget{Source: "a"}}},
		"an account":  {Command{CreateKey: &CreateKey{}}, Command{CreateKey: &CreateKey{Key: Key{Account: "x"}}}},
		"a guest":     {Command{CreateKey: &CreateKey{}}, Command{CreateKey: &CreateKey{Key: Key{KeyExpiresAt: start}}}},
		"an expiry":   {Command{ChangeRights: &ChangeRights{}}, Command{ChangeRights: &ChangeRights{ExpiresAt: &time.Time{}}}},
		"a sign-out":  {Command{RevokeKeys: &RevokeKeys{}}, Command{EndSessions: &EndSessions{}}},
		"thinking":    {Command{Configure: &Configure{Setting: alias}}, Command{Configure: &Configure{Setting: think}}},
		"a founding":  {Command{Found: &Found{}}, Command{Found: &Found{Settings: Settings{alias}}}},
		"saved model": {Command{Restore: &Restore{Models: []Desired{{}}}}, Command{Restore: &Restore{Models: []Desired{{Stays: true}}}}},
		"saved user":  {Command{Restore: &Restore{Users: []UserRights{{}}}}, Command{Restore: &Restore{Users: []UserRights{{Account: "x"}}}}},
		"saved think": {Command{Restore: &Restore{Settings: Settings{alias}}}, Command{Restore: &Restore{Settings: Settings{think}}}},
	} {
		if older, introduced := tc.older.recordsFormat14(), tc.introduced.recordsFormat14(); older || !introduced {
			t.Errorf("%s: got %t without the new field and %t with it, want false and true", name, older, introduced)
		}
	}
}

func TestAReplayKeepsTheLeastFormatAndThePreviousReleaseReadsTheSnapshot(t *testing.T) {
	s, _ := founded(t)
	s = must(t, s, placed("m", func(p *Place) { p.Digest = ref(digestOf(0)) }))
	if s.LeastFormat != 0 {
		t.Errorf("got the least format %d after older commands, want none", s.LeastFormat)
	}

	s = must(t, s, placed("m", func(p *Place) { p.Stays = ref(true) }))
	snapshot, err := s.Encode()
	if err != nil || s.LeastFormat != 14 || !strings.HasPrefix(string(snapshot), `{"format":14,`) {
		t.Errorf("got the least format %d and the snapshot %.20s (%v), want 14 in both", s.LeastFormat, snapshot, err)
	}
}
