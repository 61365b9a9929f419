package main

import (
	"context"
	"fmt"
	"io"
	"sync"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/setup"
)

// commandsUser is the setup.User of a command.
type commandsUser struct {
	out, remarks io.Writer
	// ask claims the terminal when it is first called, which a command without questions must not do.
	ask func() *questions
}

func userOf(cmd *cobra.Command) commandsUser {
	ask := sync.OnceValue(func() *questions { return new(questionsAt(cmd)) })
	return commandsUser{out: cmd.OutOrStdout(), remarks: cmd.ErrOrStderr(), ask: ask}
}

func (u commandsUser) Say(format string, args ...any) { fmt.Fprintf(u.out, format, args...) }

func (u commandsUser) Warn(format string, args ...any) { fmt.Fprintf(u.remarks, format, args...) }

func (u commandsUser) CanAnswer() bool { return u.ask().canAsk() }

func (u commandsUser) Agrees(ctx context.Context, explanation, question string) bool {
	return u.ask().agrees(ctx, explanation, question)
}

func screenOf(cmd *cobra.Command) setup.Screen {
	switch {
	case windowOf(cmd.Context()) != nil:
		return setup.Window
	case isTerminal(cmd.OutOrStdout()):
		return setup.Terminal
	}
	return setup.Script
}
