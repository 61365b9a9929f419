package checkpoints

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

var (
	firstSeed  = flag.Int("first", 1, "the first seed")
	seedCount  = flag.Int("seeds", 4, "the number of seeds; a single one prints its requests")
	recordings = flag.String("recordings", "", "a folder that keeps the plays of Ollama alone for later runs")
	verbose    = flag.Bool("logs", false, "print the logs of the programs")
)

const (
	worstRatio = 1.05 // of the tokens through the node to those of Ollama alone, in any sequence
	nearTie    = 0.02 // between two logprobs
)

// seeds returns the seeds that the flags name. A run from the first seed also plays two in which a prefix displaces a useful checkpoint.
func seeds() (all []int) {
	for i := range *seedCount {
		all = append(all, *firstSeed+i)
	}
	if *firstSeed == 1 && *seedCount > 1 {
		all = append(all, 112001, 1135039)
	}
	return all
}

func TestSequencesCostNoMoreThanWithOllamaAlone(t *testing.T) {
	testenv.Tier(t, "parity")
	needPrograms(t)
	var results report
	t.Cleanup(func() { fmt.Print(results.String()) })

	for _, seed := range seeds() {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			t.Parallel()
			s := &sequence{setup: drawSetup(seed)}
			o := borrowOllama(t, s.model, s.slots)
			recorded(t, o, strconv.Itoa(seed), &s.steps, func() { s.playAlone(t, o) })
			o.unload(t)
			s.playThroughNode(t, o)

			broken := slices.Concat(s.checkCosts(), s.checkResponses(t, o), s.checkSavings())
			results.add(s, broken)
			if broken != nil {
				t.Errorf("%s%s\nTo replay: make sequences SEED=%d", s, strings.Join(broken, "\n"), seed)
			} else if *seedCount == 1 {
				t.Log(s)
			}
		})
	}
}

// sequence is a seed with the results of its plays.
type sequence struct {
	setup
	steps    []step
	nearTies int
}

// step is a request. The exported fields are in a recording.
type step struct {
	What, Route, Body string
	User              int
	// WithLogprobs is the same request on a route of Ollama's own.
	WithLogprobs, NativeRoute string
	AfterRestart, AfterUnload bool
	// AfterPause says that a person has read the last response.
	AfterPause bool

	Alone  outcome
	Floor  int // see floor
	ours   outcome
	paused work // what the node has had processed in the pause before it
	saved  int  // tokens, as the node reports them
}

type outcome struct {
	response
	work
}

// send returns a request's response, and the work of the Ollama behind the URL.
func (o *ollama) send(t testing.TB, url, key, body string) outcome {
	t.Helper()
	r := post(t, url, key, body)
	return outcome{r, o.work(t, r.PromptTokens)}
}

// testsDigest identifies the test's own program, which draws the requests and writes the models.
var testsDigest = sync.OnceValues(func() (string, error) {
	path, err := os.Executable()
	if err != nil {
		return "", err
	}
	program, err := os.ReadFile(path)
	return fmt.Sprintf("%.6x", sha256.Sum256(program)), err
})

// recorded calls play, which fills result, unless the same tests have recorded that with the same version of Ollama.
func recorded(t *testing.T, o *ollama, name string, result any, play func()) {
	if *recordings == "" {
		play()
		return
	}

	digest, err := testsDigest()
	must(t, err)
	version := gjson.Get(call(t, http.MethodGet, o.url()+"/api/version", "", ""), "version").Str
	file := filepath.Join(*recordings, fmt.Sprintf("%s-%s-%s.json", version, digest, name))
	if text, err := os.ReadFile(file); err == nil && json.Unmarshal(text, result) == nil {
		return
	}

	play()
	must(t, os.MkdirAll(*recordings, 0o755))
	must(t, os.WriteFile(file, []byte(encode(result)), 0o644))
}

// playAlone draws the steps, and plays them to Ollama alone.
func (s *sequence) playAlone(t *testing.T, o *ollama) {
	events := dice{rand.New(rand.NewPCG(uint64(s.seed), 3))}
	var seen floor
	s.play(func(what string, c conversation) response {
		next := step{What: what, Route: c.route, Body: encode(c.body()), User: c.user}
		next.NativeRoute, next.WithLogprobs = withLogprobs(c)
		if len(s.steps) > 0 {
			next.AfterRestart = events.chance(s.restarts)
			next.AfterUnload = events.chance(s.unloads)
			next.AfterPause = (what == "agent" || what == "next task") && c.beginsTask()
		}

		if next.AfterUnload {
			o.unload(t)
		}
		next.Alone = o.send(t, o.url()+next.Route, "", next.Body)
		next.Floor = seen.add(t, o, c, next.Alone.PromptTokens)
		s.steps = append(s.steps, next)
		return next.Alone.response
	})
}

// beginsTask reports whether the user has spoken last. Only then may a pause come first: within a task, a real model would have called a
// tool, which the tiny ones cannot.
func (c conversation) beginsTask() bool {
	messages := slices.DeleteFunc(slices.Clone(c.messages), func(m message) bool { return m.role == notice })
	return messages[len(messages)-1].role == user
}

// native returns the conversation on a route of Ollama's own, without a stream.
func (c conversation) native() conversation {
	if c.route != generateRoute {
		c.route = chatRoute
	}
	c.streams = false
	return c
}

// floor has the rendered prompts so far. A perfect cache would process each distinct prefix of them once.
type floor []string

// add returns how many of a prompt's tokens are new, judging by its bytes.
func (f *floor) add(t testing.TB, o *ollama, c conversation, tokens int) int {
	c = c.native()
	fields := c.body()
	fields["_debug_render_only"] = true
	fields["truncate"] = false
	prompt := gjson.Get(call(t, http.MethodPost, o.url()+c.route, "", encode(fields)), "_debug_info.rendered_template").Str

	known := 0
	for _, earlier := range *f {
		shared := sort.Search(min(len(earlier), len(prompt)), func(i int) bool { return earlier[:i+1] != prompt[:i+1] })
		known = max(known, shared)
	}
	*f = append(*f, prompt)
	return tokens * (len(prompt) - known) / len(prompt)
}

func withLogprobs(c conversation) (route, body string) {
	c = c.native()
	fields := c.body()
	fields["logprobs"] = true
	fields["top_logprobs"] = 2
	return c.route, encode(fields)
}

func (s *sequence) playThroughNode(t *testing.T, o *ollama) {
	n := startNode(t, "pc", o.url())
	keys := []string{""}
	for i := range s.users {
		created := n.callAsAdmin(t, http.MethodPost, "/api/v1/keys", encode(object{"user": fmt.Sprint("user", i+1)}))
		key := gjson.Get(created, "key").Str
		if key == "" {
			t.Fatalf("got %s, want an API key", created)
		}
		keys = append(keys, key)
	}

	for i := range s.steps {
		step := &s.steps[i]
		if step.AfterPause {
			step.paused = n.pause(t, o)
		}
		if step.AfterRestart {
			n.restart(t)
		}
		if step.AfterUnload {
			o.unload(t)
		}
		step.ours = o.send(t, n.url()+step.Route, keys[step.User], step.Body)
	}

	for i, entry := range n.history(t, len(s.steps)) {
		s.steps[i].saved = int(entry.Get(savedTokensPath).Int())
	}
}

const savedTokensPath = "gains.saved_tokens"

// history waits until the node has recorded this many requests, and returns them with the oldest first.
func (n *node) history(t testing.TB, requests int) (entries []gjson.Result) {
	eventually(t, fmt.Sprintf("the history has %d requests", requests), func() bool {
		entries = gjson.Get(n.callAsAdmin(t, http.MethodGet, "/api/v1/history?limit=200", ""), "entries").Array()

		// On a slow machine, a second node gets a speed probe, which no client has sent.
		entries = slices.DeleteFunc(entries, func(e gjson.Result) bool { return e.Get("client").Str == "" })
		return len(entries) == requests
	})
	slices.Reverse(entries)
	return entries
}

// totals are sums over requests.
type totals struct {
	alone, floor, saved  int // tokens
	ours, paused         int // those that clients have waited for, and those in pauses
	aloneLoads, ourLoads int
}

func (sum *totals) add(steps []step) {
	for _, step := range steps {
		sum.alone += step.Alone.tokens()
		sum.ours += step.ours.tokens()
		sum.paused += step.paused.tokens()
		sum.floor += step.Floor
		sum.saved += step.saved
		sum.aloneLoads += step.Alone.Loads
		sum.ourLoads += step.ours.Loads + step.paused.Loads
	}
}

func (sum totals) ratio() float64 { return float64(sum.ours) / float64(sum.alone) }

func (s *sequence) totals() (sum totals) {
	sum.add(s.steps)
	return sum
}

func (s *sequence) checkCosts() (broken []string) {
	sum := s.totals()
	if sum.ratio() > worstRatio {
		broken = append(broken, fmt.Sprintf("got %.3f times the tokens of Ollama alone, want at most %.2f", sum.ratio(), worstRatio))
	}
	if sum.ourLoads > sum.aloneLoads {
		broken = append(broken, fmt.Sprintf("got %d loads, want at most %d", sum.ourLoads, sum.aloneLoads))
	}
	return broken
}

func (s *sequence) checkSavings() (broken []string) {
	for i, step := range s.steps {
		if saved := max(step.Alone.tokens()-step.ours.tokens(), 0); step.saved > saved {
			broken = append(broken, fmt.Sprintf("request %d reports %d saved tokens, want at most %d", i+1, step.saved, saved))
		}
	}

	sum := s.totals()
	if saved := max(sum.alone-sum.ours, 0); sum.saved > saved {
		broken = append(broken, fmt.Sprintf("the node reports %d saved tokens in all, want at most %d", sum.saved, saved))
	}
	return broken
}

func (s *sequence) checkResponses(t *testing.T, o *ollama) (broken []string) {
	for i, step := range s.steps {
		if step.ours.response == step.Alone.response {
			continue
		}

		if err := step.checkDifference(t, o); err != nil {
			broken = append(broken, fmt.Sprintf("request %d %v", i+1, err))
		} else {
			s.nearTies++
		}
	}
	return broken
}

// checkDifference returns an error unless the two responses differ only by a near tie.
func (s step) checkDifference(t *testing.T, o *ollama) error {
	got, want := s.ours.response, s.Alone.response
	if got.PromptTokens != want.PromptTokens {
		return fmt.Errorf("got %+v, want %+v", got, want)
	}
	if err := s.checkNearTie(t, o); err != nil {
		return fmt.Errorf("got %+v, want %+v: %w", got, want, err)
	}
	return nil
}

// checkNearTie asks Ollama alone for its logprobs at the token where the two texts part. Two of the routes cannot report any.
func (s step) checkNearTie(t *testing.T, o *ollama) error {
	ours, alone := s.ours.generated(), s.Alone.generated()
	at := 0
	for at < min(len(ours), len(alone)) && ours[at] == alone[at] {
		at++
	}

	// Without the unload, the logprobs would come from the KV cache that the node has left.
	o.unload(t)
	body := call(t, http.MethodPost, o.url()+s.NativeRoute, "", s.WithLogprobs)
	again := parseResponse(body)
	best := gjson.Get(body, fmt.Sprintf("logprobs.%d.top_logprobs", at)).Array()
	isComparable := again.PromptTokens == s.Alone.PromptTokens && strings.HasPrefix(again.generated(), alone[:at])
	if !isComparable || len(best) != 2 {
		return fmt.Errorf("with logprobs, Ollama alone responds %+v", again)
	}

	if gap := best[0].Get("logprob").Num - best[1].Get("logprob").Num; gap > nearTie {
		return fmt.Errorf("the two best logprobs of token %d differ by %.3f", at+1, gap)
	}
	return nil
}

// String lists the tokens of each request. Those of a request that the node has added come before a plus sign.
func (s *sequence) String() string {
	var text strings.Builder
	const row = "%3v  %-15s %-21s %3v %7v %7v %12v %6v%s\n"
	fmt.Fprintf(&text, "%s\n"+row, s.setup, "", "request", "route", "key", "prompt", "alone", "node", "saved", "")

	for i, step := range s.steps {
		events := map[bool]string{true: "  after a restart"}[step.AfterRestart] + map[bool]string{true: "  after an unload"}[step.AfterUnload]
		ours := strings.ReplaceAll(strings.Trim(fmt.Sprint(step.ours.Prompts), "[]"), " ", "+")
		if step.paused.Prompts != nil {
			events += fmt.Sprintf("  after %d in the pause", step.paused.tokens())
		}
		fmt.Fprintf(&text, row, i+1, step.What, step.Route, step.User, step.Alone.PromptTokens, step.Alone.tokens(), ours, step.saved, events)
	}

	sum := s.totals()
	fmt.Fprintf(&text, row, "", "all", "", "", "", sum.alone, sum.ours, sum.saved, fmt.Sprintf("  %.3f", sum.ratio()))
	return text.String()
}

// report has the sequences that were played to their end.
type report struct {
	mu        sync.Mutex
	sequences []*sequence
	failed    []int
}

func (r *report) add(s *sequence, broken []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sequences = append(r.sequences, s)
	if broken != nil {
		r.failed = append(r.failed, s.seed)
	}
}

// String lists measurements. Each sequence has been judged by itself.
func (r *report) String() string {
	var names []string
	byKind := map[string][]*sequence{"all": r.sequences}
	requests, nearTies := 0, 0
	for _, s := range r.sequences {
		names = append(names, s.kind.name)
		byKind[s.kind.name] = append(byKind[s.kind.name], s)
		requests += len(s.steps)
		nearTies += s.nearTies
	}
	if requests == 0 {
		return ""
	}

	var text strings.Builder
	const row = "%-13s %5v %9v %9v %9v %9v %9v %7v  %-15s %s\n"
	fmt.Fprintf(&text, "Prompt tokens that llama.cpp has processed:\n"+row,
		"", "seeds", "alone", "floor", "waited", "processed", "reported", "loads", "waited / alone", "the worst")
	slices.Sort(names)
	for _, name := range append(slices.Compact(names), "all") {
		var sum totals
		for _, s := range byKind[name] {
			sum.add(s.steps)
		}
		worst := slices.MaxFunc(byKind[name], func(a, b *sequence) int { return cmp.Compare(a.totals().ratio(), b.totals().ratio()) })
		fmt.Fprintf(&text, row, name, len(byKind[name]), sum.alone, sum.floor, sum.ours, sum.ours+sum.paused, sum.saved,
			fmt.Sprintf("%d/%d", sum.ourLoads, sum.aloneLoads), fmt.Sprintf("%.3f", sum.ratio()),
			fmt.Sprintf("%.3f in seed %d", worst.totals().ratio(), worst.seed))
	}

	slices.Sort(r.failed)
	fmt.Fprintf(&text, "%d of %d greedy texts parted at a near tie.\n", nearTies, requests)
	fmt.Fprintf(&text, "%d of %d seeds were played to their end, and %d broke a rule: %v\n", len(r.sequences), len(seeds()), len(r.failed), r.failed)
	return text.String()
}
