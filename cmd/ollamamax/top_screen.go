package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// section is one of the lists on the screen.
type section struct {
	title string
	head  []string // the line with the names of the columns, if there is one
	rows  []string
}

// View draws the screen. It is never larger than the terminal.
func (t *top) View() tea.View {
	keys := "q quit  d drain  u undrain  tab details  arrows move"
	if t.page != 0 {
		keys = "q quit  esc back  tab next  arrows scroll"
	}
	header, footer := t.wrapped(t.summary()), t.wrapped(cmp.Or(t.notice, keys))
	room := max(0, t.height-len(header)-len(footer))
	var body []string
	if sections := t.sections(); t.page != 0 {
		body = t.draw(sections[t.page], room, t.down, -1)
	} else {
		heights := divide(room, sections)
		body = t.draw(sections[0], heights[0], 0, t.cursor())
		for i := 1; i < len(sections); i++ {
			body = append(body, t.draw(sections[i], heights[i], 0, -1)...)
		}
	}
	lines := slices.Concat(header, body, make([]string, room-len(body)), footer)
	for i, line := range lines {
		lines[i] = ansi.Truncate(line, t.width, "…")
	}
	view := tea.NewView(strings.Join(lines[max(0, len(lines)-t.height):], "\n"))
	view.AltScreen = true
	return view
}

// everything returns all sections in full, as plain text.
func (t *top) everything() string {
	lines := []string{t.summary()}
	for _, s := range t.sections() {
		lines = slices.Concat(lines, []string{"", s.title}, s.head, s.rows)
	}
	return strings.Join(lines, "\n")
}

// widest returns the width of the longest line in the sections.
func (t *top) widest() (width int) {
	for _, s := range t.sections() {
		for _, line := range slices.Concat(s.head, s.rows) {
			width = max(width, len(indent)+ansi.StringWidth(line))
		}
	}
	return width
}

// wrapped breaks a text into lines. It takes at most a quarter of the screen.
func (t *top) wrapped(text string) []string {
	lines := strings.Split(ansi.Wrap(plaintext.Line(text), t.width, ""), "\n")
	return lines[:min(len(lines), max(1, t.height/4))]
}

// summary returns the cluster's status in one line, or says that the data is stale.
func (t *top) summary() string {
	s := t.status
	old := "STALE DATA from " + s.at.Format(time.TimeOnly) + ", retrying: "
	switch {
	case s.err != nil:
		return old + s.err.Error()
	case time.Since(s.at) > staleAfter && s.asking:
		return old + t.address + " has not responded yet"
	}
	return s.at.Format(time.TimeOnly) + "  " + strings.Join(printed(printSummary, s.value), ". ")
}

// sections returns the lists in the order of the pages.
func (t *top) sections() []section {
	problems := section{title: "Faults" + t.faults.age()}
	switch {
	case t.faults.at.IsZero():
	case t.page == 0:
		problems.rows = printed(printOpenFaults, t.faults.value)
	default:
		text := strings.Join(printed(printFaults, t.faults.value), "\n")
		problems.rows = strings.Split(ansi.Wrap(text, t.width-len(indent), ""), "\n")
	}
	requests := tableSection("Requests"+t.requests.age(), printed(t.printRequests, t.requests.value.Requests))
	if missing := t.requests.value.Missing; len(missing) > 0 {
		requests.title += " (no response from " + strings.Join(missing, ", ") + ")"
	}
	return []section{
		tableSection("Nodes", printed(t.printLoad, t.status.value.Nodes)), problems, requests,
		tableSection("Models"+t.models.age(), printed(printReplicas, t.models.value)),
	}
}

// age returns a remark for a title if the value is missing or old.
func (p *polled[T]) age() string {
	switch {
	case p.at.IsZero() && p.err != nil:
		return plaintext.Line(" (" + p.err.Error() + ")")
	case p.at.IsZero():
		return " (loading)"
	case p.err != nil || time.Since(p.at) > staleAfter:
		return " (stale, from " + p.at.Format(time.TimeOnly) + ")"
	}
	return ""
}

func tableSection(title string, lines []string) section {
	if len(lines) == 1 {
		return section{title: title, rows: []string{"none"}}
	}
	return section{title, lines[:1], lines[1:]}
}

// divide shares the screen's lines among the sections in turn, until each has enough. The list of nodes gets two in each turn.
func divide(room int, sections []section) []int {
	heights := make([]int, len(sections))
	for range room {
		for _, i := range [...]int{0, 0, 1, 2, 3} {
			if s := sections[i]; room > 0 && heights[i] < 1+len(s.head)+len(s.rows) {
				heights[i]++
				room--
			}
		}
	}
	return heights
}

const indent = "  " // room for the cursor

// draw returns at most height lines of a section. It starts at the row with the index first, or later if the cursor would otherwise be out
// of view.
func (t *top) draw(s section, height, first, cursor int) []string {
	if height == 0 {
		return nil
	}
	if height == 1 && s.head != nil { // a title alone would look like an empty list
		s.title += fmt.Sprintf(": %d", len(s.rows))
	} else if height == 1 && len(s.rows) > 0 {
		s.title += ": " + s.rows[0]
	}
	if height < 3 {
		s.head = nil
	}
	fit := height - 1 - len(s.head)
	first = max(first, cursor-fit+1)
	last := min(len(s.rows), first+fit)
	if fit > 0 && last-first < len(s.rows) {
		s.title += fmt.Sprintf(" %d-%d of %d", first+1, last, len(s.rows))
	}
	lines := []string{ansi.Style{}.Bold().Styled(s.title)}
	for _, line := range s.head {
		lines = append(lines, indent+ansi.TruncateLeft(line, t.right, ""))
	}
	for i := first; i < last; i++ {
		line := ansi.TruncateLeft(s.rows[i], t.right, "")
		if i == cursor {
			lines = append(lines, ansi.Style{}.Reverse(true).Styled("> "+line))
		} else {
			lines = append(lines, indent+line)
		}
	}
	return lines
}

// printed returns the lines that another command would print.
func printed[T any](print func(*tabwriter.Writer, T), value T) []string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	print(w, value)
	_ = w.Flush() // a Builder has no errors
	return strings.Split(strings.TrimRight(text.String(), "\n"), "\n")
}
