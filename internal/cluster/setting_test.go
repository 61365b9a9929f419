package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestSettingsRaiseTheFormatAndLeaveWithTheirNode(t *testing.T) {
	s, _ := NewState().Apply(NewFound(start, "a", "a", nil))
	s.Members["b"] = Member{ID: "b", Name: "b"}
	if text, _ := s.Encode(); strings.Contains(string(text), "settings") || s.LeastFormat != 0 {
		t.Fatalf("older versions cannot read %s", text)
	}
	s, _ = s.Apply(Command{At: start, Configure: &Configure{Setting: Setting{"b", "x", "1"}}})
	text, _ := s.Encode()
	read, err := DecodeState(text)
	if err != nil || !slices.Equal(read.Settings, Settings{{"b", "x", "1"}}) || !strings.HasPrefix(string(text), `{"format":11`) {
		t.Fatalf("%s: %v", text, err)
	}
	_, err = s.Apply(Command{At: start, Configure: &Configure{Setting: Setting{Name: "y"}}})
	if !errors.Is(err, ErrChanged) {
		t.Errorf("a change that was validated with older settings: %v", err)
	}
	s, err = s.Apply(Command{At: start, Remove: &Remove{ID: "b"}})
	if err != nil || s.Settings != nil {
		t.Errorf("after the removal: %v, %v", s.Settings, err)
	}
}
