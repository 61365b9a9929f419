package control

import (
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// seesAllUsers reports whether a caller may see the finished requests of other users.
func seesAllUsers(who cluster.Caller) bool {
	return who.Role.Includes(cluster.RoleOperator) && !who.Restricted()
}

// withoutOthersFinished removes the finished requests that a user may not see. Running and queued ones stay, because they explain a wait.
// A caller without a user is one that the node trusts without an API key, such as a script on its own machine.
func withoutOthersFinished(who cluster.Caller, list []api.Request) []api.Request {
	if who.User == "" || seesAllUsers(who) {
		return list
	}

	return slices.DeleteFunc(slices.Clone(list), func(r api.Request) bool {
		isLive := r.State == api.RequestRunning || r.State == api.RequestWaiting
		return !isLive && !sentBy(who, r)
	})
}

// sentBy reports whether the caller's user sent a request. Request.Caller has the form "USER at ADDRESS PROGRAM".
func sentBy(who cluster.Caller, r api.Request) bool {
	sender, _, _ := strings.Cut(r.Caller, " at ")
	return sender == who.User
}
