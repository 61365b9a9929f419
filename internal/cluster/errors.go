package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// The sentinel errors. The errors of this package and of consensus wrap them, so callers can decide with errors.Is and
// show the text.
var (
	// ErrUnknownNode means that no member has this id or name.
	ErrUnknownNode = errors.New("unknown node")
	// ErrAmbiguousNode means that a shortened id fits more than one member.
	ErrAmbiguousNode = errors.New("ambiguous node")
	// ErrBarred means that the node was removed from this cluster and may not come back under its old id.
	ErrBarred = errors.New("node was removed from this cluster")
	// ErrTokenUnknown means that the cluster has no such join token; it was revoked or is another cluster's.
	ErrTokenUnknown = errors.New("unknown join token")
	// ErrTokenExpired means that the join token was valid once.
	ErrTokenExpired = errors.New("join token has expired")
	// ErrTokenSecret means that the token's id is known but its secret is not the one that was issued.
	ErrTokenSecret = errors.New("join token has the wrong secret")
	// ErrTokenUsed means that the join token has admitted as many nodes as it was made for.
	ErrTokenUsed = errors.New("join token is used up")
	// ErrTokenDamaged means that the text is not a whole join token (cut short, altered, or something else).
	ErrTokenDamaged = errors.New("invalid join token")
	// ErrLastMember means that the last member of a cluster cannot be removed.
	ErrLastMember = errors.New("the last node of a cluster cannot be removed")
	// ErrAlreadyFounded means that the State belongs to a cluster already.
	ErrAlreadyFounded = errors.New("cluster already exists")
	// ErrNotFounded means that the State belongs to no cluster yet.
	ErrNotFounded = errors.New("cluster does not exist yet")
	// ErrBadCommand means that the command is malformed, or of a kind that this version does not know.
	ErrBadCommand = errors.New("malformed command")
	// ErrNotMember means that the node is not a member. The responding node may not know of a new member yet.
	ErrNotMember = errors.New("not a member")
	// ErrNotAllowed means that the caller may not do this.
	ErrNotAllowed = errors.New("not allowed")
	// ErrNotLeader means that only the leader can do this.
	ErrNotLeader = errors.New("not the leader")
	// ErrNoQuorum means that the State cannot change now, because no majority of the voters is reachable.
	ErrNoQuorum = errors.New("no quorum")
	// ErrUncertain means that the leader was lost before it could report whether the command took effect.
	ErrUncertain = errors.New("outcome unknown")
	// ErrOutdated means that the proposer's State is so old that nobody can tell whether the command was done before.
	ErrOutdated = errors.New("proposed too late")
	// ErrObserver means that the node is an observer, which has no vote and cannot lead.
	ErrObserver = errors.New("node is an observer")
	// ErrUnknownModel means that the model was not placed, and no node holds it.
	ErrUnknownModel = errors.New("unknown model")
	// ErrUnknownPlan means that no plan with this id is proposed or running.
	ErrUnknownPlan = errors.New("no such plan is proposed or running")
	// ErrTheirs means that only other nodes have the model, and users put it there. Only those users may change it.
	ErrTheirs = errors.New("model was added by a user on another node")
	// ErrContradiction means that the request contradicts itself.
	ErrContradiction = errors.New("contradiction")
	// ErrTooLarge means that no machine has enough memory for the model, and the machines lend each other too little.
	ErrTooLarge = errors.New("model is too large")
	// ErrKeyUnknown means that the cluster has no such key or invitation; it was revoked, was used, or belongs to another
	// cluster.
	ErrKeyUnknown = errors.New("unknown API key")
	// ErrKeyExpired means that the key or invitation was valid once.
	ErrKeyExpired = errors.New("API key has expired")
	// ErrKeyTaken means that the key exists already, for another user or with other rights.
	ErrKeyTaken = errors.New("API key already exists")
	// ErrNotRenamed means that the node cannot take the name, and keeps its old one.
	ErrNotRenamed = errors.New("node cannot be renamed")
	// ErrChanged means that the data on which the caller based its request has changed.
	ErrChanged = errors.New("changed in the meantime")
	// ErrInUse means that a replica cannot be removed yet, although nothing is wrong.
	ErrInUse = errors.New("replica is in use")
)

// ErrNewer means that a newer version wrote the data, and this version cannot read it.
var ErrNewer = errors.New("written by a newer version of OllamaMax: upgrade this node")

// These errors say why a node cannot join another cluster. They never pass between nodes, and have no code.
var (
	// ErrPortInUse means that another program has the port on which this node would listen for other nodes.
	ErrPortInUse = errors.New("the port for other nodes is in use")
	// ErrNotAlone means that the node's own cluster has, or had, other members.
	ErrNotAlone = errors.New("this node's cluster has, or had, other members")
	// ErrHasUsers means that the users of the node's own cluster would lose their keys.
	ErrHasUsers = errors.New("this node's current cluster has users, who would lose their API keys")
)

type codedError struct {
	code string
	err  error
}

// codes gives the code of each sentinel error on the wire. Codes never change.
func codes() []codedError {
	return []codedError{
		{"unknown_node", ErrUnknownNode},
		{"ambiguous_node", ErrAmbiguousNode},
		{"barred", ErrBarred},
		{"token_unknown", ErrTokenUnknown},
		{"token_expired", ErrTokenExpired},
		{"token_secret", ErrTokenSecret},
		{"token_used", ErrTokenUsed},
		{"token_damaged", ErrTokenDamaged},
		{"last_member", ErrLastMember},
		{"already_founded", ErrAlreadyFounded},
		{"not_founded", ErrNotFounded},
		{"bad_command", ErrBadCommand},
		{"not_member", ErrNotMember},
		{"not_allowed", ErrNotAllowed},
		{"not_leader", ErrNotLeader},
		{"no_quorum", ErrNoQuorum},
		{"uncertain", ErrUncertain},
		{"outdated", ErrOutdated},
		{"observer", ErrObserver},
		{"unknown_model", ErrUnknownModel},
		{"unknown_plan", ErrUnknownPlan},
		{"theirs", ErrTheirs},
		{"contradiction", ErrContradiction},
		{"changed", ErrChanged},
		{"too_large", ErrTooLarge},
		{"key_unknown", ErrKeyUnknown},
		{"key_expired", ErrKeyExpired},
		{"key_taken", ErrKeyTaken},
		{"not_renamed", ErrNotRenamed},
		{"in_use", ErrInUse},
	}
}

// ErrorCode returns the code of the sentinel error that err wraps, or "" if there is none.
func ErrorCode(err error) string {
	for _, c := range codes() {
		if errors.Is(err, c.err) {
			return c.code
		}
	}
	return ""
}

// ErrorFromCode rebuilds an error that another node sent as a code and a text. It has that text and wraps the sentinel
// error of the code. For an unknown code it wraps none.
func ErrorFromCode(code, text string) error {
	for _, c := range codes() {
		if c.code == code {
			if text == "" {
				return c.err
			}
			return Explained(c.err, text)
		}
	}

	return errors.New(cmp.Or(text, "unknown error "+code))
}

// Explained returns an error that wraps err and shows only text.
func Explained(err error, text string) error { return &explainedError{text: text, err: err} }

// NoMajority returns an ErrNoQuorum that says how many nodes must be up for a change. It takes the names of all voters and the number of
// voters that are up.
func NoMajority(voters []string, up int) error {
	slices.Sort(voters)
	need := len(voters)/2 + 1

	text := fmt.Sprintf("no quorum: configuration changes need %d of the voters %s to be online; start another one",
		need, strings.Join(voters, ", "))
	switch {
	case len(voters) == 0:
		text = "this node has not connected to its cluster yet; try again in a minute"
	case up >= need:
		text = "the cluster is electing a leader; try again in a minute"
	case len(voters) == 1:
		text = "no quorum: configuration changes need " + voters[0] + ", the only voter, to be online; start it"
	}
	return Explained(ErrNoQuorum, text)
}

type explainedError struct {
	text string
	err  error
}

func (e *explainedError) Error() string { return e.text }
func (e *explainedError) Unwrap() error { return e.err }
