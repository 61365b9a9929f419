package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// report returns what is printed and recorded for some lines of `go test -json`.
func report(t *testing.T, events string) (out, results string) {
	t.Helper()
	var printed, recorded strings.Builder
	if err := follow(strings.NewReader(events), newReporter(&printed, &recorded), 0, nil, nil); err != nil {
		t.Fatal(err)
	}
	return printed.String(), recorded.String()
}

func TestOnlyTheOutputOfTestsThatDidNotPassIsShown(t *testing.T) {
	out, results := report(t, `{"Action":"output","Package":"p","Test":"TestGood","Output":"chatter\n"}
{"Action":"output","Package":"p","Test":"TestBad","Output":"got 1, want 2\n"}
{"Action":"attr","Package":"p","Test":"TestLong","Key":"left-to","Value":"long"}
{"Action":"output","Package":"p","Test":"TestHangs","Output":"panic: test timed out\n"}
{"Action":"pass","Package":"p","Test":"TestGood"}
{"Action":"fail","Package":"p","Test":"TestBad"}
{"Action":"skip","Package":"p","Test":"TestLong"}
{"Action":"fail","Package":"p"}
{"Action":"build-output","Output":"q.go:1: undefined\n"}
no JSON`)

	if want := "got 1, want 2\npanic: test timed out\nq.go:1: undefined\nno JSON"; out != want {
		t.Errorf("got the output %q, want %q", out, want)
	}
	if want := "pass\tp\tTestGood\nsaid\tp\tTestBad\tgot 1, want 2\nfail\tp\tTestBad\nleft\tp\tTestLong\nfail\tp\t\n"; results != want {
		t.Errorf("got the results %q, want %q", results, want)
	}
}

func TestTheSlowestTestsAreListed(t *testing.T) {
	out, _ := report(t, `{"Action":"pass","Package":"a/p","Test":"TestQuick","Elapsed":0.2}
{"Action":"pass","Package":"a/p","Test":"TestSlow","Elapsed":3}
{"Action":"pass","Package":"a/p","Test":"TestParallel/one","Elapsed":12}
{"Action":"pass","Package":"a/p","Test":"TestParallel","Elapsed":0}
`)

	if want := "The slowest tests:\n    12 s  p TestParallel\n     3 s  p TestSlow\n"; out != want {
		t.Errorf("got %q, want %q", out, want)
	}
}

func TestAnExcerptEndsBeforeTheLogsOfPrograms(t *testing.T) {
	output := strings.Repeat("chatter\n", 100) + "got 1, want 2\nollamamax serve wrote:\n" + strings.Repeat("a log line\n", 100)

	lines := excerpt(output)
	if len(lines) != excerptLines || lines[excerptLines-1] != "got 1, want 2" {
		t.Errorf("got %q, want %d lines that end with the failure", lines, excerptLines)
	}
}

func TestAFailedCommandIsAnError(t *testing.T) {
	if err := run([]string{"false"}, 0, io.Discard); err == nil {
		t.Error("got no error, want the command's")
	}
}

func TestOnlyATestWithoutProgressCountsAsHung(t *testing.T) {
	// Each step is an action and a test, or a wait of two minutes. The limit is five.
	for name, tc := range map[string]struct{ steps, want string }{
		"a test":                        {"run A, wait, wait, wait", "p A"},
		"a test that logs":              {"run A, wait, output A, wait, output A, wait", "p A"},
		"a subtest":                     {"run A, run A/x, wait, wait, wait", "p A/x"},
		"a test beside busy ones":       {"run A, run B, wait, pass B, run C, wait, pass C, run D, wait", "p A"},
		"a parent of a paused subtest":  {"run A, run A/x, pause A/x, wait, wait, wait", "p A"},
		"a program after its tests":     {"run A, pass A, wait, wait, wait", "p"},
		"a test whose end is held back": {"run A, wait, run B, wait, verdict A, wait", ""},
		"many subtests":                 {"run A, run A/x, wait, wait, pass A/x, run A/y, wait, wait", ""},
		"a wait for its turn":           {"run A, pause A, run B, wait, wait, pass B, run C, wait, pass C, cont A, wait", ""},
		"a subtest's wait":              {"run A, run A/x, pause A/x, run B, wait, wait, pass B, run C, wait, wait", ""},
		"a package that has crashed":    {"run A, fail, wait, wait, wait", ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				events, w := io.Pipe()
				go func() {
					defer w.Close()
					for step := range strings.SplitSeq("start, "+tc.steps, ", ") {
						if step == "wait" {
							time.Sleep(2 * time.Minute)
							continue
						}
						action, test, _ := strings.Cut(step, " ")
						output := "chatter"
						if action == "verdict" {
							action = "output"
							output = "--- PASS: " + test
						}
						fmt.Fprintf(w, `{"Action":%q,"Package":"p","Test":%q,"Output":%q}`+"\n", action, test, output)
					}
				}()

				var sent os.Signal
				err := follow(events, newReporter(io.Discard, io.Discard), 5*time.Minute, nil, func(s os.Signal) { sent = s })
				got, _, _ := strings.Cut(fmt.Sprint(err), " has hung")
				if err == nil {
					got = ""
				}
				if got != tc.want || (sent == syscall.SIGQUIT) != (tc.want != "") {
					t.Errorf("got %v and the signal %v, want a hang of %q", err, sent, tc.want)
				}
			})
		})
	}
}

func TestTheGoroutinesOfAHangAreShownIfTheyCountAsTheOutputOfATestThatPassed(t *testing.T) {
	var out strings.Builder
	r := newReporter(&out, io.Discard)
	r.failHung(test{"p", "TestHangs"}, io.EOF)
	r.add(event{Action: "output", Package: "p", Test: "TestPasses", Output: "goroutine 1\n"})
	r.add(event{Action: "output", Package: "q", Output: "goroutine 2\n"})
	r.add(event{Action: "pass", Package: "p", Test: "TestPasses"})
	r.add(event{Action: "fail", Package: "p"})
	r.add(event{Action: "fail", Package: "q"})

	if want := "goroutine 1\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}

// TestSampleThatHangs is run by the next test, in a process of its own.
func TestSampleThatHangs(t *testing.T) {
	if os.Getenv("SAMPLE") == "" {
		t.Skip("only a sample")
	}
	fmt.Println(`{"Action":"run","Package":"p","Test":"TestSampleThatHangs"}`)
	<-t.Context().Done()
}

func TestAHungProgramIsStoppedAndPrintsItsGoroutines(t *testing.T) {
	t.Setenv("SAMPLE", "1")
	t.Setenv("OLLAMAMAX_RESULTS", "")
	var out strings.Builder
	err := run([]string{"sh", "-c", `"$0" -test.run Sample -test.timeout 1m 2>&1`, os.Args[0]}, time.Millisecond, &out)

	if !strings.Contains(fmt.Sprint(err), "TestSampleThatHangs has hung") {
		t.Errorf("got %v, want the name of the test", err)
	}
	if !strings.Contains(out.String(), "SIGQUIT") || !strings.Contains(out.String(), ".TestSampleThatHangs(") {
		t.Errorf("got %q, want the test's goroutine", &out)
	}
}
