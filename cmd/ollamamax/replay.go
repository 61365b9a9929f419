package main

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/ollamamax/ollamamax/internal/fault/anomaly"
	"github.com/ollamamax/ollamamax/internal/lib/input"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

func replayCommand() *cobra.Command {
	var decimal string
	cmd := &cobra.Command{
		Use:   "replay FILE.csv",
		Short: "Run the anomaly detector on a recorded metric",
		Long: "Reads a CSV file with the columns timestamp and value, and compares each value with the values before it.\n" +
			"Prints timestamp,value,score,alert. The score is between 0 (normal) and 1 (anomalous). The alert is 1 if the score is " +
			fmt.Sprint(anomaly.Alert) + " or higher.\n" +
			"The file may come from a spreadsheet: with a title, semicolons or tabs, and decimal commas. A missing value gets the score 0.\n" +
			"Timestamps are copied to the output unchanged. To read from a pipe, use /dev/stdin.",
		Args: exactArgs(1, "one FILE.csv"),
		RunE: func(cmd *cobra.Command, args []string) error {
			mark, known := map[string]decimalMark{"": "", "point": ".", ".": ".", "comma": ",", ",": ","}[decimal]
			if !known {
				return usageError{fmt.Errorf("--decimal is %q: use point or comma", decimal)}
			}
			f, err := os.Open(input.Path(args[0]))
			if err != nil {
				return err
			}
			defer f.Close()
			if err := replay(f, cmd.OutOrStdout(), mark); err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&decimal, "decimal", "", "decimal `MARK`: point or comma (default: detected from the values)")
	return cmd
}

// maxUnclear is how many rows may be held back until a value shows which decimal mark the file uses.
const maxUnclear = 1000

// replay scores the rows of a recorded metric one by one. If a row is malformed, the rows before it are still written.
func replay(from io.Reader, to io.Writer, mark decimalMark) error {
	out := csv.NewWriter(to)
	defer out.Flush()
	in, err := openMetric(from, out.Flush) // flushing before each read shows the last score while a pipe is idle
	if err != nil {
		return err
	}
	if err := out.Write([]string{"timestamp", "value", "score", "alert"}); err != nil {
		return err
	}
	var d anomaly.Detector
	var waiting []metricRow
	for len(waiting) < maxUnclear {
		row, err := in.next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		row.value = plainValue(row.value)
		if mark == "" {
			mark = markOf(row.value, in.rows.Comma)
		}
		if waiting = append(waiting, row); mark == "" && eitherMark.MatchString(waiting[0].value) {
			continue
		}
		for _, row := range waiting {
			if err := writeScore(out, &d, row, mark); err != nil {
				return err
			}
		}
		waiting = waiting[:0]
	}
	if len(waiting) > 0 {
		const advice = "give --decimal point or --decimal comma"
		return fmt.Errorf("line %d: %q could have a decimal mark or a thousands separator: %s", waiting[0].line, waiting[0].value, advice)
	}
	out.Flush()
	return out.Error()
}

func writeScore(out *csv.Writer, d *anomaly.Detector, row metricRow, mark decimalMark) error {
	value, text, err := mark.parse(row.value)
	if err != nil {
		return fmt.Errorf("line %d: %w", row.line, err)
	}
	score, alert := d.Add(value), "0"
	if score >= anomaly.Alert {
		alert = "1"
	}
	return out.Write([]string{plaintext.Line(row.time), text, strconv.FormatFloat(score, 'g', -1, 64), alert})
}
