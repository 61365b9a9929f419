package cluster

import (
	"cmp"
	"strconv"
	"strings"
)

// MaxName is the greatest length of a member's name in bytes.
const MaxName = 63

// CleanName turns any text, such as a host name, into a valid member's name. Such a name has letters, digits, '.', '_'
// and '-', begins with a letter or digit, and has at most MaxName bytes. CleanName returns "node" if no valid character
// is left.
func CleanName(text string) string {
	var b strings.Builder
	for _, r := range text {
		if b.Len() >= MaxName {
			break
		}

		hasBegun := b.Len() > 0
		if isASCIIAlphanumeric(r) || (hasBegun && strings.ContainsRune("._-", r)) {
			b.WriteRune(r)
		} else if hasBegun && !strings.HasSuffix(b.String(), "-") {
			// A run of invalid characters becomes one dash.
			b.WriteByte('-')
		}
	}

	return cmp.Or(strings.TrimRight(b.String(), "._-"), "node")
}

func validName(name string) bool { return name != "" && CleanName(name) == name }

func isASCIIAlphanumeric(r rune) bool {
	isLower := r >= 'a' && r <= 'z'
	isUpper := r >= 'A' && r <= 'Z'
	isDigit := r >= '0' && r <= '9'
	return isLower || isUpper || isDigit
}

// CheckNewName returns an ErrNotRenamed if the name, ignoring case, stands for a member other than id.
func (s *State) CheckNewName(id NodeID, name string) error {
	for _, m := range s.Members {
		if m.ID != id && (strings.EqualFold(m.Name, name) || string(m.ID) == name) {
			return NameTaken(m.Name)
		}
	}
	return nil
}

// NameTaken returns the ErrNotRenamed for a name that another member has.
func NameTaken(name string) error {
	return Explained(ErrNotRenamed, "another node is already named "+name)
}

// NameRemedy says what to do about a node that got a numbered name because the one that it wants is taken.
func NameRemedy(name, desired string) string {
	return "If " + name + " replaces " + desired + ", run `ollamamax remove " + desired + "`, and then " +
		"`ollamamax rename " + name + " " + desired + "`"
}

// freeName returns name if no member other than id has it. Otherwise it returns the first free one of name-2, name-3
// and so on.
func (s *State) freeName(name string, id NodeID) string {
	taken := make(map[string]bool, len(s.Members))
	for _, m := range s.Members {
		if m.ID != id {
			taken[strings.ToLower(m.Name)] = true
		}
	}

	free := name
	for n := 2; taken[strings.ToLower(free)]; n++ {
		suffix := "-" + strconv.Itoa(n)
		shortened := name[:min(len(name), MaxName-len(suffix))]
		free = strings.TrimRight(shortened, "._-") + suffix
	}
	return free
}
