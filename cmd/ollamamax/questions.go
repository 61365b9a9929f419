package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// answerTimeout is how long install waits for the user to answer, because a script may run it at a terminal that nobody watches.
const answerTimeout = 30 * time.Second

// questions asks the user at a terminal. The zero value asks nothing, and always answers no.
type questions struct {
	in       io.Reader
	out      io.Writer
	attended bool    // somebody may answer
	window   *window // asks in place of in and out, unless it is nil
}

// questionsAt returns the questions of a command. They are asked only if it runs in the foreground of a terminal.
func questionsAt(cmd *cobra.Command) questions {
	in := cmd.InOrStdin()
	out := cmd.OutOrStdout()
	if ctx := cmd.Context(); ctx != nil && windowOf(ctx) != nil {
		return questions{out: out, attended: true, window: windowOf(ctx)}
	}

	// The command that users paste to join a cluster has its token on standard input.
	if wasPiped(cmd, "join") && isTerminal(out) {
		if terminal, err := os.OpenFile(terminalPath, os.O_RDWR, 0); err == nil {
			in = terminal
		}
	}

	terminal, isFile := in.(*os.File)
	atTerminal := isFile && isTerminal(terminal) && isTerminal(out)
	return questions{in: in, out: out, attended: atTerminal && claimTerminal(terminal)}
}

// canAsk reports whether somebody may answer now. Input that is waiting already is meant for the next command of a script.
func (q *questions) canAsk() bool {
	if !q.attended {
		return false
	}
	terminal, isFile := q.in.(*os.File)
	return !isFile || !hasInput(terminal)
}

// agrees prints an explanation and a question, and reports whether the user answers yes. It asks only if canAsk.
func (q *questions) agrees(ctx context.Context, explanation, question string) bool {
	if !q.canAsk() {
		return false
	}
	if q.window != nil {
		return q.window.agrees(ctx, explanation, question)
	}

	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	answer := askUser(ctx, q.in, q.out, fmt.Sprintf("%s\n%s After %v, the answer is no. [y/N] ", explanation, question, answerTimeout))
	if ctx.Err() != nil {
		// No more questions can be asked, because this one's read is still pending, and would consume the next answer.
		q.attended = false
		fmt.Fprintln(q.out)
	}
	return isYes(answer)
}

func isYes(answer string) bool {
	answer = strings.ToLower(strings.TrimSpace(answer))
	return answer == "y" || answer == "yes"
}
