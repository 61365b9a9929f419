package cluster

// ReserveTrouble returns what is wrong with a reserve, and what a person can do. Both are "" if nothing is. What goes on behind "the reserve NAME".
func (t Target) ReserveTrouble() (what, remedy string) {
	e := t.Engine
	addAgain := "type `ollamamax engine remove " + e.Name + "` on " + t.Node.Name + ", and add it again with "
	switch cause := e.Reserve.Cause; {
	case e.Cause == CauseKeyRefused, cause == CauseKeyRefused:
		return "refuses the key that this cluster has for it", "get a valid key from its owner, " + addAgain + "that key"
	case e.Condition == EngineSilent:
		return "hangs: it does not even list its models", "ask its owner"
	case e.Cause == CauseNotAsked:
		return "", ""
	case e.Condition != EngineReady:
		return "cannot be used: " + e.Why, "check the network, or ask its owner"
	case cause == CauseUsedUp:
		return e.Reserve.Why, "wait, or " + addAgain + "a higher --daily-tokens"
	case cause == CauseThrottled:
		return e.Reserve.Why, "wait, or ask its owner for a higher limit"
	case cause == CauseHangs:
		return e.Reserve.Why, "ask its owner. If it is only slow, " + addAgain + "a longer --timeout"
	case cause != "":
		return e.Reserve.Why, "ask its owner"
	}
	return "", ""
}
