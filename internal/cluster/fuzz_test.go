package cluster

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode"
)

// FuzzJoinToken also puts a right checksum behind its input, because the fuzzer would never find one.
func FuzzJoinToken(f *testing.F) {
	token := JoinToken{ClusterID: "k", ID: "t", Secret: make(Secret, secretSize), Addrs: addrsOf("a")}
	body, err := json.Marshal(tokenJSON{Cluster: token.ClusterID, ID: token.ID, Secret: token.Secret, Addrs: token.Addrs})
	if err != nil {
		f.Fatal(err)
	}
	for _, seed := range []string{string(body), token.Text(), " " + token.Text()[:40] + "\r\n" + token.Text()[40:], "omx2-a", "omx_a", "null"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input string) {
		sum := sha256.Sum256([]byte(input))
		signed := TokenPrefix + base64.RawURLEncoding.EncodeToString(append([]byte(input), sum[:checksumSize]...))
		for _, text := range []string{input, signed} {
			got, err := ParseToken(text)
			if err != nil {
				if !errors.Is(err, ErrTokenDamaged) {
					t.Errorf("%q: %v", text, err)
				}
				continue
			}
			if strings.ContainsFunc(got.ClusterID+got.ID+strings.Join(got.Addrs, ""), func(r rune) bool { return r <= ' ' || r > '~' }) {
				t.Errorf("the token has text that cannot be printed: %#v", got)
			}
			if again, err := ParseToken(got.Text()); len(got.Text()) <= MaxToken && (err != nil || !reflect.DeepEqual(again, got)) {
				t.Errorf("%#v is read again as %#v, %v", got, again, err)
			}
		}
	})
}

// FuzzKeyTexts tries what people type for a key: its text, its user, a pattern of models, and a limit.
func FuzzKeyTexts(f *testing.F) {
	for _, seed := range []string{KeyPrefix + strings.Repeat("a", 26), "Alice B.", "library/llama*:[a-c]?", "600/m", "100k tokens/d", "4 streams"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if CheckSecret(text) == nil && strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
			t.Errorf("the key %q cannot stand in a header", text)
		}
		if _, err := NewState().FindKey(HashSecret(text), start); !errors.Is(err, ErrKeyUnknown) {
			t.Errorf("a cluster without keys knows %q: %v", text, err)
		}
		if name := CleanName(text); !validName(name) || len(name) > MaxName || strings.ContainsFunc(name, unicode.IsControl) {
			t.Errorf("%q becomes the name %q", text, name)
		}
		literal := ValidPattern(text) && !strings.ContainsAny(text, `*?[\`)
		if literal && (Caller{Models: []string{text}}).MayUse("m:1") && CanonicalModel(text) != "m:1" {
			t.Errorf("the pattern %q allows another model", text)
		}
		if limit, err := ParseLimit(text); err == nil {
			if again, err := ParseLimit(limit.String()); err != nil || again != limit || limit.Count < 1 {
				t.Errorf("the limit %q is written as %q: %v", text, limit, err)
			}
		}
	})
}

// seedCommands returns commands of each kind, which a new State accepts in this order.
func seedCommands() []Command {
	hash, digest, later := HashSecret("secret"), digestOf(0), start.Add(time.Hour)
	limits := []Limit{{Of: LimitedRequests, Count: 600, Per: time.Minute}}
	invitation := Key{User: "u", Role: RoleUser, Kind: Invitation, Hash: hash, Models: []string{"m*"}, Limits: limits, ExpiresAt: later}
	return []Command{
		{Found: &Found{ClusterID: "k", ID: "a", Name: "alpha", Addrs: addrsOf("a")}},
		{CreateToken: &CreateToken{ID: "t", Hash: hash, ExpiresAt: later, Uses: 2}, By: "a"},
		{Join: &Join{ID: "b", Name: "alpha", TokenID: "t", SecretHash: hash}},
		{Place: &Place{Model: "m", Digest: &digest, Replicas: ref(EveryNode), Also: []NodeID{"b"}, Labels: &map[string]string{"k": "v"}}},
		{CreateKey: &CreateKey{Key: invitation}},
		{ChangeRights: &ChangeRights{User: "u", Role: new(RoleOperator), Models: &[]string{}, NoFallback: new(true), Limits: &[]Limit{}}},
		// FuzzCommands begins with the State at this point.
		{CreateKey: &CreateKey{Key: Key{Kind: SecretKey, Hash: HashSecret("other")}, Invitation: hash}},
		{Drain: &Drain{ID: "b", On: true}, ID: "c", Since: 1, Again: true},
		{Update: &Update{ID: "b", Name: ref("beta"), Addrs: ref(addrsOf("b"))}, By: "b"},
		{Place: &Place{Model: "m", Nodes: &[]NodeID{"b"}, Replicas: ref(Replicas(1)), Split: ref(true), Pin: ref(true)}},
		{SetRoot: &SetRoot{Blob: digest, Root: Root{Hash: digest, Size: 1}}},
		{Restore: &Restore{ID: "r", More: true, Users: []UserRights{{Name: "p", Role: RoleViewer, Limits: limits}}}},
		{Restore: &Restore{ID: "r", Part: 1, Models: []Desired{{Name: "n", Digest: digest, Replicas: 1, Nodes: []NodeID{"a"}}}}},
		{Remove: &Remove{ID: "b", Why: "lost"}},
		{Forget: &Forget{Model: "m", Digest: digest}},
		{RevokeKeys: &RevokeKeys{User: "u"}},
		{RevokeToken: &RevokeToken{ID: "t"}},
	}
}

func snapshotOf(t *testing.T, s *State) []byte {
	t.Helper()
	data, err := s.Encode()
	if err != nil {
		t.Fatalf("the State cannot be saved: %v", err)
	}
	return data
}

// FuzzCommands applies one command a line. A node that starts from a snapshot must get the same State as one that runs.
func FuzzCommands(f *testing.F) {
	const prepared = 5
	var first *State
	var lines [][]byte
	s := NewState()
	for i, c := range seedCommands() {
		if i == prepared {
			first = s
		}
		c.At = start
		s = must(f, s, c)
		line, err := c.Encode()
		if err != nil {
			f.Fatal(err)
		}
		lines = append(lines, line)
		f.Add(line)
	}
	f.Add(bytes.Join(lines[prepared:], []byte("\n")))
	f.Fuzz(func(t *testing.T, input []byte) {
		s := first
		for line := range bytes.Lines(input) {
			c, err := DecodeCommand(line)
			if err != nil {
				continue
			}
			before := snapshotOf(t, s)
			next, err := s.Apply(c)
			if !bytes.Equal(before, snapshotOf(t, s)) || err != nil && next != s {
				t.Fatalf("%s changes a published State, or is refused and takes effect (%v)", line, err)
			}
			restarted, err := DecodeState(before)
			if err != nil {
				t.Fatalf("%s cannot be read: %v", before, err)
			}
			restarted, _ = restarted.Apply(c) // the comparison shows another outcome
			after := snapshotOf(t, next)
			if other := snapshotOf(t, restarted); !bytes.Equal(after, other) {
				t.Fatalf("after %s one node has\n%s\nand a restarted one\n%s", line, after, other)
			}
			if _, err := DecodeState(after); err != nil {
				t.Fatalf("after %s the State cannot be read: %v", line, err)
			}
			s = next
		}
	})
}
