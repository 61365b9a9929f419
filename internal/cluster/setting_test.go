package cluster

import (
	"errors"
	"slices"
	"testing"
)

func TestSettingsAreStoredAndLeaveWithTheirNode(t *testing.T) {
	s, _ := NewState().Apply(NewFound(start, "a", "a", nil))
	s.Members["b"] = Member{ID: "b", Name: "b"}
	s, _ = s.Apply(Command{At: start, Configure: &Configure{Setting: Setting{"b", "x", "1"}}})
	text, _ := s.Encode()
	read, err := DecodeState(text)
	if err != nil || !slices.Equal(read.Settings, Settings{{"b", "x", "1"}}) {
		t.Fatalf("%s: %v", text, err)
	}
	_, err = s.Apply(Command{At: start, Configure: &Configure{Name: "y"}})
	if !errors.Is(err, ErrChanged) {
		t.Errorf("a change that was validated with older settings: %v", err)
	}
	s, err = s.Apply(Command{At: start, Remove: &Remove{ID: "b"}})
	if err != nil || s.Settings != nil {
		t.Errorf("after the removal: %v, %v", s.Settings, err)
	}
}
