package main

import (
	"bufio"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/input"
)

// The limits of a recorded metric. The number of rows has no limit.
const (
	maxRow        = 64 << 10 // bytes
	maxTitleLines = 20       // above the header
)

// metricFile reads the timestamps and values of a CSV file, as spreadsheets and dashboards export it.
type metricFile struct {
	rows        *csv.Reader
	source      *rowLimit
	above       int      // the number of lines in the file before rows begins
	header      []string // nil if the file has none
	columns     int
	time, value int  // columns
	begun       bool // a row of data was read
}

// metricRow is one row of a metricFile.
type metricRow struct {
	line        int
	time, value string
}

var errNoHeader = errors.New("line 1: the header must be timestamp,value")

// openMetric finds the header, and with it the separator. waiting is called before each read, which may block.
func openMetric(from io.Reader, waiting func()) (*metricFile, error) {
	m := &metricFile{source: &rowLimit{from: input.NewReader(from), waiting: waiting}}
	lines := bufio.NewReader(m.source)
	for ; m.above <= maxTitleLines; m.above++ {
		line, err := lines.ReadString('\n')
		if strings.Contains(line, "\x00") {
			return nil, errors.New("the file is not UTF-8 or UTF-16 text: export it as CSV in UTF-8")
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("line %d: %w", m.above+1, err)
		}
		for _, separator := range "\t;,|" {
			cells, _ := newCSV(strings.NewReader(line), separator).Read() // a title need not be CSV
			if found, err := m.findColumns(trimCells(cells)); err != nil {
				return nil, fmt.Errorf("line %d: %w", m.above+1, err)
			} else if found {
				m.rows = newCSV(io.MultiReader(strings.NewReader(line), lines), separator)
				return m, nil
			}
		}
	}
	return nil, errNoHeader
}

func newCSV(from io.Reader, separator rune) *csv.Reader {
	r := csv.NewReader(from)
	r.Comma, r.FieldsPerRecord, r.TrimLeadingSpace = separator, -1, separator != '\t'
	return r
}

// trimCells removes the spaces around each cell, and the empty cells at the end.
func trimCells(cells []string) []string {
	for i, cell := range cells {
		cells[i] = strings.TrimSpace(cell)
	}
	for len(cells) > 0 && cells[len(cells)-1] == "" {
		cells = cells[:len(cells)-1]
	}
	return cells
}

var (
	timeName  = regexp.MustCompile(`(?i)^[#_ ]*(time ?_?stamp|time|date|date[ _/]?time|ts)( ?[(\[].*)?$`)
	valueName = regexp.MustCompile(`(?i)^_?values?( ?[(\[].*)?$`)
	sumName   = regexp.MustCompile(`(?i)^((grand |sub)?totals?|sum|average|mean|min|max|count):?$`)
	// A row of data, in a file without a header.
	dataTime  = regexp.MustCompile(`^[0-9][0-9TZ:./+ -]*$`)
	dataValue = regexp.MustCompile(`^[+-]?[0-9][0-9.,]*$`)
)

// findColumns reports whether a line is the header or the first row of data, and notes which columns count.
func (m *metricFile) findColumns(cells []string) (bool, error) {
	var named, times, values []int
	for i, cell := range cells {
		if cell != "" {
			named = append(named, i)
		}
		if timeName.MatchString(cell) {
			times = append(times, i)
		}
		if valueName.MatchString(cell) {
			values = append(values, i)
		}
	}
	m.columns = len(cells)
	switch {
	case len(cells) == 2 && dataTime.MatchString(cells[0]) && dataValue.MatchString(cells[1]):
		m.time, m.value = 0, 1
		return true, nil
	case len(named) < 2 || (times == nil && values == nil):
		return false, nil
	case len(named) == 2 && dataTime.MatchString(cells[named[1]]): // a title, such as Date,2026-01-01
		return false, nil
	case len(named) == 2:
		m.time, m.value = named[0], named[1]
		if slices.Contains(values, m.time) || (values == nil && !slices.Contains(times, m.time)) {
			m.time, m.value = m.value, m.time
		}
	case len(values) != 1 || times == nil:
		return false, fmt.Errorf("there are %d columns: name one of them timestamp and one value", len(named))
	default:
		m.time, m.value = times[0], values[0]
	}
	m.header = cells
	return true, nil
}

// next returns the next row. It skips empty rows, sums, and the header, which joined files repeat.
// After the last row the error is io.EOF.
func (m *metricFile) next() (metricRow, error) {
	for {
		m.source.read = 0
		cells, err := m.rows.Read()
		if malformed := (*csv.ParseError)(nil); errors.As(err, &malformed) {
			return metricRow{}, fmt.Errorf("line %d: %w", m.above+malformed.StartLine, malformed.Err)
		} else if err != nil {
			return metricRow{}, err
		}
		line, _ := m.rows.FieldPos(0)
		line += m.above
		filled := trimCells(cells)
		switch {
		case len(filled) == 0, slices.Equal(filled, m.header), strings.HasPrefix(cells[0], "#"), sumName.MatchString(cells[0]):
		case !m.begun && !strings.ContainsAny(strings.Join(cells, ""), "0123456789"): // units, or a second line of the header
		case len(filled) > m.columns:
			return metricRow{}, fmt.Errorf("line %d: wrong number of fields: a value with a %q in it needs quotes", line, m.rows.Comma)
		case len(cells) <= max(m.time, m.value):
			return metricRow{}, fmt.Errorf("line %d: wrong number of fields: it needs a timestamp and a value", line)
		default:
			m.begun = true
			return metricRow{line, cells[m.time], cells[m.value]}, nil
		}
	}
}

// rowLimit is a reader that fails when one row has taken too many bytes. It also turns the line ends of old Macs into "\n".
type rowLimit struct {
	from    io.Reader
	waiting func()
	read    int // bytes since the row began; the buffer may hold 4 KiB more
	afterCR bool
}

func (l *rowLimit) Read(p []byte) (int, error) {
	if l.read > maxRow {
		return 0, fmt.Errorf("a row is longer than %d bytes: is a quote missing, or is it the wrong file?", maxRow)
	}
	l.waiting()
	n, err := l.from.Read(p)
	l.read += n
	kept := p[:0]
	for _, b := range p[:n] {
		if b == '\r' {
			kept = append(kept, '\n')
		} else if b != '\n' || !l.afterCR {
			kept = append(kept, b)
		}
		l.afterCR = b == '\r'
	}
	return len(kept), err
}
