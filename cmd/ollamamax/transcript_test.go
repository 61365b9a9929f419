package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// transcript collects the commands of one test and their output. It is for the tests whose point is what the user reads.
type transcript struct {
	t     *testing.T
	text  strings.Builder
	masks []mask
}

// mask replaces text that differs between runs, machines or releases.
type mask struct {
	pattern     *regexp.Regexp
	replacement string
}

// These patterns match what may stand before and after a time of day.
const (
	anyDate     = `(\d{4}-\d\d-\d\d[ T]|[A-Z][a-z]{2} \d\d? (\d{4} )?|\b)`
	anyTimeZone = `(Z|[+-]\d\d:\d\d| [A-Z]{3,5}\b| [+-]\d+|\b)`
)

var commonMasks = []mask{
	// The timing of a download decides which of its steps are reported.
	{regexp.MustCompile(`(?m)^(\S+: )?pulling \w+\n`), ""},
	{regexp.MustCompile(`omx_\w+`), "KEY"},
	{regexp.MustCompile(`req_\w+`), "REQUEST-ID"},
	{regexp.MustCompile(`\b[a-z2-7]{16}\b`), "KEY-ID"},
	{regexp.MustCompile(`\b[0-9a-f]{12}\b`), "DIGEST"},
	{regexp.MustCompile(anyDate + `\d\d:\d\d(:\d\d)?` + anyTimeZone), "TIME"},
	{regexp.MustCompile(`\b\d{4}-\d\d-\d\d\b`), "DATE"},
	{regexp.MustCompile(`\b(\d+h)?(\d+m)?[\d.]+[mµ]?s\b`), "DURATION"},
	{regexp.MustCompile(`[\d.]+ tokens/s`), "N tokens/s"},
	{regexp.MustCompile(`([ (])\d+\.\d+\.\d+(-dev)?(\.?\s|[,:;)])`), "${1}VERSION$3"},
	{regexp.MustCompile(`(?m) +$`), ""},
}

// newTranscript returns a transcript that is compared with testdata/transcripts/TEST.txt when the test ends.
func newTranscript(t *testing.T) *transcript {
	tr := &transcript{t: t}
	temporaryFolder := filepath.Dir(t.TempDir())
	tr.mask(`'?`+regexp.QuoteMeta(temporaryFolder)+`[\w/\\.-]*\w'?`, "FILE")
	tr.masks = append(tr.masks, commonMasks...)

	t.Cleanup(func() {
		// A test that has failed may have stopped halfway, and must not rewrite its file.
		if !t.Failed() {
			name := regexp.MustCompile(`\W+`).ReplaceAllString(t.Name(), "-")
			wantOutput(t, "transcripts/"+name, tr.text.String())
		}
	})
	return tr
}

// mask adds a mask for text that varies only in this test.
func (tr *transcript) mask(pattern, replacement string) {
	tr.masks = append(tr.masks, mask{regexp.MustCompile(pattern), replacement})
}

// add appends a text under a heading.
func (tr *transcript) add(heading, text string) {
	entry := heading + "\n" + text
	for _, m := range tr.masks {
		entry = m.pattern.ReplaceAllString(entry, m.replacement)
	}

	if tr.text.Len() > 0 {
		tr.text.WriteString("\n")
	}
	tr.text.WriteString(realign(strings.TrimRight(entry, "\n") + "\n"))
}

// realign lays out the tables in a text again, so that their columns do not depend on the width of what was masked.
func realign(text string) string {
	var aligned strings.Builder
	w := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
	fmt.Fprint(w, regexp.MustCompile(`(\S)  +`).ReplaceAllString(text, "$1\t"))
	// A strings.Builder never fails.
	_ = w.Flush()
	return aligned.String()
}

// run is command, and also appends the line and its output. It returns the output without masks.
func (tr *transcript) run(n *clustertest.Node, line string, status int, parts ...string) string {
	tr.t.Helper()
	output := command(tr.t, n, line, status, parts...)
	tr.add(n.Name+"$ ollamamax "+line, output)
	return output
}

// grep is run for a long report. It appends only the entries that match the pattern, so an empty result pins that there is none.
// An entry is a line together with the indented lines below it.
func (tr *transcript) grep(n *clustertest.Node, line string, status int, pattern string) string {
	tr.t.Helper()
	output := command(tr.t, n, line, status)

	wanted := regexp.MustCompile(pattern)
	entries := regexp.MustCompile(`.+\n?( .*\n?)*`).FindAllString(output, -1)
	entries = slices.DeleteFunc(entries, func(entry string) bool { return !wanted.MatchString(entry) })
	tr.add(fmt.Sprintf("%s$ ollamamax %s | grep '%s'", n.Name, line, pattern), strings.Join(entries, ""))
	return output
}

// response is wantStatus, and also appends the response's body under a description of the request.
func (tr *transcript) response(request string, r clustertest.Response, status int) {
	tr.t.Helper()
	wantStatus(tr.t, r, status)
	tr.add("# "+request, r.Body)
}
