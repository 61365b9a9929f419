package promptcache

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// File describes a saved cache. It is the form of the note beside the file, and of lists between nodes. It is immutable.
type File struct {
	ID    string `json:"id"`    // random; copies keep it
	Owner string `json:"owner"` // see cluster.Turn
	Model string `json:"model"` // see cluster.Turn
	// Origin stands for the model's digest and the engine's version, which all nodes know. Binding stands for runner.Facts.Binding,
	// which only a loaded model shows.
	Origin  string `json:"origin"`
	Binding string `json:"binding"`
	Prompt  prompt `json:"prompt"`
	Tokens  int    `json:"tokens"` // of the prompt and its response
	Size    int64  `json:"size"`   // bytes
	Sum     string `json:"sum"`    // see newSum

	// ForwardOnly says that the model can roll this KV cache back by only about one batch of tokens.
	ForwardOnly bool `json:"forward_only,omitempty"`
	// Shared says that the file has only the prefix that several conversations share. No conversation replaces it.
	Shared bool `json:"shared,omitempty"`

	SavedAt      time.Time `json:"saved_at"`
	StateVersion uint64    `json:"state_version"` // a version of the State that had the owner's API key
	Runner       string    `json:"runner"`        // the id of the runner that has written it
	Reading      float64   `json:"reading"`       // that runner's prefill time in seconds per token
}

const (
	maxTokens   = 1 << 24
	maxFileSize = 1 << 40
	maxMarks    = 32
)

var validID = regexp.MustCompile(`^[a-z2-7]{26}$`)

// valid reports whether a description from the disk or from another node is safe to use.
func (f *File) valid() bool {
	if f == nil || !validID.MatchString(f.ID) || len(f.Owner+f.Model+f.Origin+f.Binding+f.Sum+f.Runner) > 2<<10 {
		return false
	}
	sizes := f.Tokens > 0 && f.Tokens <= maxTokens && f.Size > 0 && f.Size <= maxFileSize && f.Reading >= 0 && f.Reading < 60
	beyond := func(m mark) bool { return m.Bytes <= 0 || m.Bytes > f.Prompt.Bytes }
	return sizes && len(f.Prompt.Marks) <= maxMarks && len(f.Prompt.Marks) > 0 && !slices.ContainsFunc(f.Prompt.Marks, beyond)
}

// sum is the checksum of a file, which also covers its owner and the model that it is for. It detects damage, but does not protect
// against a malicious member.
type sum struct{ *xxh3.Hasher }

func newSum(f *File) sum {
	s := sum{xxh3.New()}
	fmt.Fprintf(s, "%q %q %q\n", f.Owner, f.Origin, f.Binding)
	return s
}

func (s sum) String() string { return fmt.Sprintf("%x", s.Sum128().Bytes()) }

// short returns a digest of a text.
func short(text string) string {
	digest := sha256.Sum256([]byte(text))
	return hex.EncodeToString(digest[:12])
}

// originOf returns File.Origin.
func originOf(t cluster.Target, m cluster.Model) string {
	return short(fmt.Sprintf("%q %q %q %q", t.Engine.Called(), t.Engine.Version, cluster.CanonicalModel(m.Name), m.Kin()))
}

// prompt recognizes the prompts that begin like an earlier one.
type prompt struct {
	Bytes int    `json:"bytes"`
	Marks []mark `json:"marks"` // the longest first
}

// mark is the digest of a prompt's first Bytes bytes.
type mark struct {
	Digest uint64 `json:"digest"`
	Bytes  int    `json:"bytes"`
}

// promptOf takes some of a turn's digests: the last ones, where a client may change its prompt, and others spread over the whole.
func promptOf(turn *cluster.Turn) prompt {
	const lastPieces, lastMessages, spread = 4, 8, 16
	p, messages := prompt{Bytes: turn.Bytes}, 0
	for i, piece := range slices.Backward(turn.Prefix) {
		if !piece.Inside {
			messages++
		}
		switch {
		case len(p.Marks) == 0: // the digests of a very long prompt end before it does
			p.Marks = append(p.Marks, mark{piece.Digest, turn.Bytes})
		case len(p.Marks) == maxMarks, piece.Bytes <= 0, piece.Bytes > turn.Bytes:
		case len(turn.Prefix)-i <= lastPieces, !piece.Inside && messages <= lastMessages,
			p.Marks[len(p.Marks)-1].Bytes-piece.Bytes >= turn.Bytes/spread:
			p.Marks = append(p.Marks, mark{piece.Digest, piece.Bytes})
		}
	}
	return p
}

// asked is a turn in the form that is quick to compare.
type asked struct {
	*cluster.Turn
	digests map[uint64]bool
}

func askedOf(turn *cluster.Turn) asked {
	a := asked{turn, make(map[uint64]bool, len(turn.Prefix))}
	for _, piece := range turn.Prefix {
		a.digests[piece.Digest] = true
	}
	return a
}

// common returns how many bytes the turn has in common with an earlier prompt.
func (a asked) common(p prompt) int {
	for _, m := range p.Marks {
		if a.digests[m.Digest] {
			return min(m.Bytes, a.Bytes)
		}
	}
	return 0
}

// continues reports whether the turn has nearly all of an earlier prompt, and so can stand for it.
func (a asked) continues(p prompt) bool { return a.common(p) >= p.Bytes-p.Bytes/10 }

// reaches reports whether the turn has all of an earlier prompt, but for about a batch of tokens. It estimates them from bytes.
func (a asked) reaches(p prompt) bool {
	const batchBytes = 512 * guessBytes
	return a.common(p) >= p.Bytes-batchBytes
}

// follows reports whether the turn is probably the next one after an earlier prompt. Every model can then reuse that prompt's cache.
func (a asked) follows(p prompt) bool { return a.continues(p) && a.reaches(p) }

// overwrites reports whether the turn has so much of an earlier prompt that a runner reuses its cache, and keeps no copy.
func (a asked) overwrites(p prompt) bool { return a.common(p) >= p.Bytes/4 }

// tokensIn returns about how many of a file's tokens the turn can use.
func (a asked) tokensIn(f *File) int {
	return int(float64(f.Tokens) * float64(a.common(f.Prompt)) / float64(f.Prompt.Bytes))
}

// mayUse reports whether a file was made with the turn's key and model.
func (a asked) mayUse(f *File, origin string) bool { return f.Owner == a.Owner && f.Origin == origin }

// best returns the file that has most of the turn, or nil if none has anything.
func (a asked) best(files []*File, origin, binding string) (best *File) {
	most := 0
	for _, f := range files {
		if !a.mayUse(f, origin) || (binding != "" && f.Binding != binding) {
			continue
		}
		if f.ForwardOnly && !a.reaches(f.Prompt) {
			continue
		}
		if common := a.common(f.Prompt); common > most {
			best, most = f, common
		}
	}
	return best
}

// askedAgain returns a file's prompt as a turn, to compare other files with it.
func askedAgain(f *File) asked {
	a := asked{&cluster.Turn{Owner: f.Owner, Bytes: f.Prompt.Bytes}, make(map[uint64]bool, len(f.Prompt.Marks))}
	for _, m := range f.Prompt.Marks {
		a.digests[m.Digest] = true
	}
	return a
}
