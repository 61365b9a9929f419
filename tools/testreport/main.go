// Command testreport runs a `go test -json` command. It prints a line for each package, the progress of slow ones, the output of
// the tests that did not pass, and the slowest tests. With -hang, it stops a test that hangs, and prints its name and its goroutines.
//
// It also appends a line "RESULT<tab>PACKAGE<tab>TEST" for each test to the file in OLLAMAMAX_RESULTS, which tools/summary.sh reads.
// The result is pass, fail or skip, or left for a test that another tier must run. A failed test also gets some lines
// "said<tab>PACKAGE<tab>TEST<tab>TEXT" with its last words before the logs of its programs.
package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	hang := flag.Duration("hang", 0, "fail a test that has run this long without beginning or ending a subtest; 0 sets no limit")
	flag.Parse()
	if err := run(flag.Args(), *hang, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "testreport:", err)
		os.Exit(1)
	}
}

func run(command []string, hang time.Duration, out io.Writer) error {
	if len(command) == 0 {
		return errors.New("name a command, such as: go test -json ./internal")
	}
	results, err := os.OpenFile(cmp.Or(os.Getenv("OLLAMAMAX_RESULTS"), os.DevNull), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer results.Close()

	// In a process group of its own, the command's test programs can be signalled without the shell and make around us.
	// The terminal's signals then reach only us, so we pass them on.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGHUP)
	defer signal.Stop(signals)
	cmd := exec.Command(command[0], command[1:]...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Stderr = os.Stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}

	// A signal fails only if the group has ended already.
	signalAll := func(s os.Signal) { _ = syscall.Kill(-cmd.Process.Pid, s.(syscall.Signal)) }
	hangErr := follow(stdout, newReporter(out, results), hang, signals, signalAll)
	return cmp.Or(hangErr, cmd.Wait())
}

// event is a line of `go test -json`.
type event struct {
	Action  string
	Package string
	Test    string
	Output  string
	Key     string  // of an attribute
	Elapsed float64 // in seconds
}

func (e event) isEnd() bool {
	return e.Action == "pass" || e.Action == "fail" || e.Action == "skip"
}

// follow reports the events until they end. It returns an error if a test has hung.
func follow(stdout io.Reader, r *reporter, hang time.Duration, signals <-chan os.Signal, signalAll func(os.Signal)) (err error) {
	events := readEvents(stdout)
	watch := watchdog{}
	checks := time.Tick(hang / 20)
	for {
		select {
		case e, ok := <-events:
			if !ok {
				r.printSlowest()
				return err
			}
			watch.add(e, time.Now())
			r.add(e)

		case s := <-signals:
			signalAll(s)

		case now := <-checks:
			if hung, ok := watch.stillSince(now.Add(-hang)); ok {
				err = fmt.Errorf("%s has hung for %v: its goroutines are above", hung, hang)
				r.failHung(hung, err)
				// A Go program prints its goroutines and exits, and `go test` begins no further package.
				signalAll(syscall.SIGQUIT)
				checks = nil
			}
		}
	}
}

// readEvents turns a line that is no JSON into an event with output that is always shown.
func readEvents(stdout io.Reader) <-chan event {
	events := make(chan event)
	go func() {
		defer close(events)
		lines := bufio.NewReader(stdout)
		for {
			line, err := lines.ReadBytes('\n')
			var e event
			if json.Unmarshal(line, &e) != nil {
				e = event{Action: "build-output", Output: string(line)}
			}
			events <- e
			if err != nil {
				return
			}
		}
	}()
	return events
}
