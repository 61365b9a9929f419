package main

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"os"
	"strings"
	"testing"
	"unicode/utf16"
)

func replayText(t *testing.T, text string, flags ...string) (string, error) {
	t.Helper()
	t.Chdir(t.TempDir())
	const file = "metric.csv"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	cmd := root()
	cmd.SetArgs(append([]string{"faults", "replay", file}, flags...))
	cmd.SetOut(&out)
	err := cmd.ExecuteContext(t.Context())
	return out.String(), err
}

func TestReplayScoresEachRowByTheRowsBefore(t *testing.T) {
	rows := "timestamp,value\n"
	for i := range 200 {
		rows += fmt.Sprintf("day %d,%d.50\n", i/2, 10+i%3) // each timestamp comes twice
	}
	part, err := replayText(t, rows)
	if err != nil {
		t.Fatal(err)
	}
	whole, err := replayText(t, rows+"\"a, b\",1e999\nlast,NaN\n")
	if err != nil {
		t.Fatal(err)
	}
	last, same := strings.CutPrefix(whole, part)
	if !same || !strings.HasPrefix(part, "timestamp,value,score,alert\nday 0,10.50,0,0\nday 0,11.50,0,0\n") {
		t.Errorf("the first rows score differently if others follow:\n%s\n%s", part, whole)
	}
	if lines := strings.Split(last, "\n"); len(lines) != 3 || !strings.HasPrefix(lines[0], `"a, b",1e999,0.`) || !strings.HasSuffix(lines[0], ",1") || lines[1] != "last,NaN,0,0" {
		t.Errorf("an infinite value and NaN: %q", last)
	}
}

func TestReplayNamesTheLineOfAMalformedRow(t *testing.T) {
	var cases outputCases
	for _, text := range []string{
		"",
		"hello\nworld\n",
		"time,cpu,memory\n1,2,3\n",
		"timestamp,value\n1,2\n2,two\n",
		"timestamp,value\n1,2\n\n2,3 GB\n",
		"timestamp;value\n1;2\n2;1.234\n",
		"title\n\ntimestamp;value\n1;2,5\n2;2.5\n",
		"timestamp,value\n1,2\n\"" + strings.Repeat("x\n", maxRow),
		"PK\x03\x04\x00",
		"timestamp,value\n1,2\n2\n",
		"timestamp,value\n1,2\n2,3,4\n",
		"timestamp,value\n1,2\n\"2,3\n4,5\n",
		"timestamp,value\r\n1,2\r\n2,0x\r\n3",
	} {
		out, err := replayText(t, text)
		if err == nil {
			t.Errorf("%.50q: got no error, want one", text)
		}
		cases.add(fmt.Sprintf("%.50q", text), err)
		if strings.Contains(text, "\n1,2") && strings.HasPrefix(text, "timestamp") && out != "timestamp,value,score,alert\n1,2,0,0\n" {
			t.Errorf("%q: the rows before the malformed one are missing: %q", text, out)
		}
	}
	cases.want(t, "faults-replay-errors")
}

// asUTF16 returns a text as Windows PowerShell saves it.
func asUTF16(text string) string {
	var data []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"))) {
		data = append(data, byte(unit), byte(unit>>8))
	}
	return string(data)
}

var exports = map[string]string{
	"clean":                "timestamp,value\n1,1.234\n2,1234.5\n3,\n4,7\n",
	"byte order mark":      "\ufeff\"timestamp\",\"value\"\r\n1,1.234\r\n2,1234.5\r\n3,\r\n4,7",
	"UTF-16 with tabs":     asUTF16("timestamp\tvalue\n1\t1.234\n2\t1234.5\n3\t\n4\t7\n"),
	"capitals and spaces":  "Timestamp , VALUE\n1, 1.234 \n 2, \"1,234.5\"\n3, N/A\n4, 7\n",
	"German":               "sep=;\nZeit;Wert\n1;1,234\n2;1.234,5\n3;-\n4;7\n",
	"quoted decimal comma": "time,cpu\n1,\"1,234\"\n2,\"1 234,5\"\n3,null\n4,7%\n",
	"title and empty rows": "Load of tower,,\nDate,2026-01-01,\n,,\ntimestamp,value,\n1,1.234,\n,,\n2,1234.5,\n\n3,,\ntimestamp,value\n4,7,\n",
	"units and a sum":      "Details,Values\ntimestamp,value\ns,ms\n1,1.234\n2,1234.5\n3,\n4,7\nTotal,1242.734\n",
	"more columns":         "host,value,time\na,1.234,1\na,1234.5,2\na,,3\na,7,4\n",
	"no header, old Mac":   "1,1.234\r2,1234.5\r3,\r4,7\r",
}

func TestReplayReadsAnExportLikeTheCleanFile(t *testing.T) {
	const want = "timestamp,value,score,alert\n1,1.234,0,0\n2,1234.5,0,0\n3,,0,0\n4,7,0,0\n"
	for name, text := range exports {
		if got, err := replayText(t, text); got != want || err != nil {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	for mark, want := range map[string]string{"point": "\n1,1.234,", "comma": "\n1,1234,"} {
		if got, err := replayText(t, "time;value\n1;1.234\n", "--decimal", mark); !strings.Contains(got, want) || err != nil {
			t.Errorf("--decimal %s: %q, %v", mark, got, err)
		}
	}
}

func FuzzReplay(f *testing.F) {
	for _, text := range exports {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var out bytes.Buffer
		_ = replay(strings.NewReader(text), &out, "") // also after an error the output is whole rows
		if rows, err := csv.NewReader(&out).ReadAll(); err != nil || len(rows) > 0 && len(rows[0]) != 4 {
			t.Errorf("%q: %v", rows, err)
		}
	})
}

func TestReplayWritesNoFormulaForASpreadsheet(t *testing.T) {
	for stamp, want := range map[string]string{
		"=1+1": "'=1+1", "+1+1": "'+1+1", "-1+1": "'-1+1", "@SUM(A1)": "'@SUM(A1)", "-1.5": "-1.5", "2026-01-01": "2026-01-01",
	} {
		got, err := replayText(t, "timestamp,value\n"+stamp+",-3\n")
		if err != nil || !strings.Contains(got, "\n"+want+",-3,") {
			t.Errorf("got %q and %v, want a row that begins with %s,-3", got, err, want)
		}
	}
}
