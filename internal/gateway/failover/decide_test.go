package failover

import (
	"slices"
	"strings"
	"testing"
)

// The names in the tables, in the order of the constants.
var (
	kindNames = strings.Fields(`- Full MayNotFit TooLong Refused Unreachable Broke EngineError Crashed ServerError Unsuited Rejected
		BadOutput HiddenError Untranslatable Silent Overtaken Drained Paused MethodFailed CannotResume NoEngine NoSlot Ended`)
	actionNames = strings.Fields(`Begin Requeue Retry RetryInBudget RetryAfterBackoff Fallback StartOver StartOverUnstreamed
		Relay RelayToEnd Hedge Switch Resume Unpause Move Close GiveUp`)
)

// checkTable checks a table with a column for each State. A row has the actions, then a colon and its kinds; further lines without a
// colon add kinds. Every Kind must have one row.
func checkTable(t *testing.T, columns []State, table string) {
	t.Helper()
	if len(kindNames) != int(endOfKinds) || len(actionNames) != int(GiveUp)+1 {
		t.Fatal("add the new Kind or Action to the names above, and the Kind to a row of each table")
	}
	rows := map[string][]string{}
	var actions []string
	for line := range strings.Lines(table) {
		if before, after, found := strings.Cut(line, ":"); found {
			actions, line = strings.Fields(before), after
		}
		for kind := range strings.FieldsSeq(line) {
			if rows[kind] != nil || !slices.Contains(kindNames, kind) {
				t.Fatalf("%s has two rows, or is no Kind", kind)
			}
			rows[kind] = actions
		}
	}
	for kind := Full; kind < endOfKinds; kind++ {
		var got []string
		for _, s := range columns {
			got = append(got, actionNames[Decide(s, kind).Action])
		}
		if want := rows[kindNames[kind]]; !slices.Equal(got, want) {
			t.Errorf("after %s: got %v, want %v", kindNames[kind], got, want)
		}
	}
}

// underWay returns a column for each stage of a response, with the defaults and a free engine that has the same model.
func underWay(last Action, aggregated bool) (columns []State) {
	for sent := Text; sent <= Finished; sent++ {
		columns = append(columns, State{Sent: sent, Aggregated: aggregated, Last: last, Breaks: 1, MaxResumes: 3, Left: Left{Same: Now}})
	}
	return columns
}

func TestWhileTheClientHasNothing(t *testing.T) {
	columns := []State{{Repeat: Always}, {Repeat: IfNotSent}, {Repeat: Never}, {Repeat: Always, Left: Left{Fallback: true}}}
	checkTable(t, columns, `
		Requeue        Requeue  Requeue  Requeue       : Full MayNotFit
		Retry          Retry    GiveUp   Retry         : Refused Unreachable
		Retry          GiveUp   GiveUp   Retry         : Broke EngineError Unsuited TooLong Paused
		RetryInBudget  GiveUp   GiveUp   RetryInBudget : Crashed ServerError
		Hedge          Relay    Relay    Hedge         : Silent
		GiveUp         GiveUp   GiveUp   GiveUp        : Ended
		GiveUp         GiveUp   GiveUp   Fallback      : NoEngine NoSlot Rejected BadOutput Untranslatable
		                                                 HiddenError Overtaken Drained MethodFailed CannotResume`)
}

// In the following tables the columns are Text, WholeCall, HalfCall, TooMuch and Finished.

func TestWhenAStreamStops(t *testing.T) {
	checkTable(t, underWay(Relay, false), `
		Resume  Resume      GiveUp      GiveUp      Close      : Broke EngineError HiddenError Crashed ServerError Unsuited Rejected
		                                                         Full MayNotFit TooLong Refused Unreachable
		                                                         CannotResume NoEngine NoSlot
		Hedge   Hedge       Relay       Relay       Close      : Silent
		Switch  Switch      Switch      Switch      Switch     : Overtaken
		Move    RelayToEnd  RelayToEnd  RelayToEnd  RelayToEnd : Drained
		Unpause Unpause     Unpause     Unpause     Unpause    : Paused MethodFailed
		GiveUp  GiveUp      GiveUp      GiveUp      GiveUp     : BadOutput Untranslatable Ended`)
}

func TestWhenAnAggregatedResponseStops(t *testing.T) {
	checkTable(t, underWay(Relay, true), `
		Resume  Resume      Resume      Resume      Close      : Broke EngineError Crashed ServerError Unsuited Rejected
		                                                         Full MayNotFit TooLong Refused Unreachable
		                                                         CannotResume NoEngine NoSlot
		Hedge   Hedge       Hedge       Relay       Close      : Silent
		Switch  Switch      Switch      Switch      Switch     : Overtaken
		Move    RelayToEnd  RelayToEnd  RelayToEnd  RelayToEnd : Drained
		Unpause Unpause     Unpause     Unpause     Unpause    : Paused MethodFailed
		GiveUp  GiveUp      GiveUp      GiveUp      GiveUp     : BadOutput Untranslatable Ended
		StartOverUnstreamed StartOverUnstreamed StartOverUnstreamed StartOverUnstreamed Close : HiddenError`)
}

func TestWhenAMoveOffADrainedNodeFails(t *testing.T) {
	checkTable(t, underWay(Move, false), `
		Move        RelayToEnd  RelayToEnd  RelayToEnd  RelayToEnd : Broke EngineError HiddenError Crashed ServerError Unsuited Rejected
		                                                             Full MayNotFit TooLong Refused Unreachable BadOutput
		                                                             Untranslatable Overtaken Drained MethodFailed
		Relay       RelayToEnd  RelayToEnd  RelayToEnd  RelayToEnd : NoEngine NoSlot
		RelayToEnd  RelayToEnd  RelayToEnd  RelayToEnd  RelayToEnd : CannotResume
		Unpause     Unpause     Unpause     Unpause     Unpause    : Paused
		Hedge       Hedge       Relay       Relay       Close      : Silent
		GiveUp      GiveUp      GiveUp      GiveUp      GiveUp     : Ended`)
}

func TestWhenAResumeFails(t *testing.T) {
	resuming := func(aggregated bool, left Left) State {
		return State{Sent: Text, Aggregated: aggregated, Last: Resume, MaxResumes: 3, Left: left}
	}
	columns := []State{resuming(false, Left{Same: Later}), resuming(false, Left{Same: None}), resuming(true, Left{Same: None, Other: true})}
	checkTable(t, columns, `
		Resume  Resume  Resume    : Broke EngineError HiddenError Crashed ServerError Unsuited Full MayNotFit TooLong
		                            Refused Unreachable Untranslatable Overtaken MethodFailed
		Resume  GiveUp  StartOver : Rejected
		GiveUp  GiveUp  StartOver : CannotResume NoEngine NoSlot
		GiveUp  GiveUp  GiveUp    : BadOutput Ended
		Hedge   Hedge   Hedge     : Silent
		Unpause Unpause Unpause   : Paused
		Move    Move    Move      : Drained`)
}

func TestWhenAPausedResponseIsNotResumed(t *testing.T) {
	checkTable(t, []State{{Sent: Text, Last: Unpause, MaxResumes: 3}}, `
		Unpause : Paused Full MethodFailed
		Resume  : Broke EngineError HiddenError Crashed ServerError Unsuited Rejected MayNotFit TooLong Refused Unreachable
		          Untranslatable Overtaken Drained NoEngine NoSlot
		GiveUp  : CannotResume BadOutput Ended
		Hedge   : Silent`)
}

func TestTheHistoryOfARequestLimitsItsRetries(t *testing.T) {
	for name, c := range map[string]struct {
		State
		failure Kind
		want    Action
	}{
		"a second crash":                       {State{Errors: Errors{all: 2, crashes: 2}}, Crashed, GiveUp},
		"a second 5xx":                         {State{Errors: Errors{all: 2}}, ServerError, RetryInBudget},
		"a third 5xx":                          {State{Errors: Errors{all: 3}}, ServerError, GiveUp},
		"the client's own context window":      {State{OwnContext: true}, TooLong, GiveUp},
		"the only engine may have restarted":   {State{Cause: Broke, Tried: 1}, NoEngine, RetryAfterBackoff},
		"it has been asked twice":              {State{Cause: Broke, Tried: 1, Retried: true}, NoEngine, GiveUp},
		"it has responded":                     {State{Cause: ServerError, Tried: 1}, NoEngine, GiveUp},
		"two engines have failed":              {State{Cause: Broke, Tried: 2}, NoEngine, GiveUp},
		"the last allowed resume":              {State{Sent: Text, Breaks: 3, MaxResumes: 3}, Broke, Resume},
		"one more":                             {State{Sent: Text, Breaks: 4, MaxResumes: 3}, Broke, GiveUp},
		"resuming is off":                      {State{Sent: Text}, Broke, GiveUp},
		"resuming is off, in a silence":        {State{Sent: Text}, Silent, Relay},
		"resuming is off, in a drain":          {State{Sent: Text}, Drained, RelayToEnd},
		"nobody has the model":                 {State{Sent: Text, MaxResumes: 3, Left: Left{Same: None}}, Broke, GiveUp},
		"another model is free, the same not":  {State{Sent: Text, Aggregated: true, MaxResumes: 3, Left: Left{Other: true}}, Broke, StartOver},
		"only a fallback provider is possible": {State{Sent: Text, Aggregated: true, Left: Left{Fallback: true}}, Broke, StartOver},
	} {
		if got := Decide(c.State, c.failure).Action; got != c.want {
			t.Errorf("%s: got %s, want %s", name, actionNames[got], actionNames[c.want])
		}
	}
}

// everyState yields all combinations of the fields that can change a decision.
func everyState(yield func(State) bool) {
	const stages, repeats, actions, chances = int(Finished) + 1, int(Never) + 1, int(GiveUp), int(None) + 1
	for n := range stages * repeats * actions * chances << 5 {
		digit := func(base int) int {
			d := n % base
			n /= base
			return d
		}
		s := State{Sent: Sent(digit(stages)), Repeat: Repeat(digit(repeats)), Last: Action(digit(actions)), Cause: Unreachable, Tried: 1}
		s.Left = Left{Same: Chance(digit(chances)), Other: digit(2) == 1, Fallback: digit(2) == 1}
		s.Aggregated, s.Retried, s.MaxResumes = digit(2) == 1, digit(2) == 1, digit(2)
		if !yield(s) {
			return
		}
	}
}

func TestTheInvariantsHoldInEveryState(t *testing.T) {
	for s := range everyState {
		for kind := Full; kind < endOfKinds; kind++ {
			action := Decide(s, kind).Action
			asksAfresh := action <= StartOverUnstreamed
			notSent := slices.Contains([]Kind{Full, MayNotFit, Refused, Unreachable, NoEngine, NoSlot}, kind)
			var broken string
			switch {
			case asksAfresh && s.Sent != Nothing && !s.Aggregated:
				broken = "takes back what the client has"
			case (asksAfresh || action == Hedge) && s.Sent == Nothing && s.Repeat != Always && !notSent && !s.Left.Fallback:
				broken = "repeats a change"
			case action == GiveUp && (kind == Silent || kind == Drained && s.Sent != Nothing):
				broken = "ends the response of a working engine"
			case action == Close && s.Sent != Finished:
				broken = "ends a turn that the model has not ended"
			case action != GiveUp && kind == Ended:
				broken = "goes on after the end"
			default:
				continue
			}
			t.Fatalf("%s after %s %s: %+v", actionNames[action], kindNames[kind], broken, s)
		}
	}
}
