package setup

import (
	"context"
	"fmt"
	"strings"
)

// fakeUser reads all output, and answers the questions.
type fakeUser struct {
	isPresent bool
	agreesTo  func(question string) bool
	reads     func(text string) // may be nil

	said  strings.Builder
	asked []string
}

func (u *fakeUser) Say(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if u.reads != nil {
		u.reads(text)
	}
	u.said.WriteString(text)
}

func (u *fakeUser) Warn(format string, args ...any) { u.Say(format, args...) }

func (u *fakeUser) CanAnswer() bool { return u.isPresent }

func (u *fakeUser) Agrees(_ context.Context, _, question string) bool {
	if !u.isPresent {
		return false
	}
	u.asked = append(u.asked, question)
	return u.agreesTo(question)
}
