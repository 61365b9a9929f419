package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"
)

// parseYAML returns the documents of a text that are not empty. It checks the limits first, because the library has none.
// Its errors repeat nothing of the text, which may have secrets.
func parseYAML(file string, data []byte) (documents []ast.Node, err error) {
	text := string(data)
	if strings.Contains(text, "\x00") {
		return nil, fmt.Errorf("%s is not a text file, or mixes UTF-8 and UTF-16: save it as UTF-8", file)
	}
	if countMarks(text) > maxMarks {
		return nil, fmt.Errorf("%s has more than %d lines and punctuation marks: is it the right file?", file, maxMarks)
	}
	text = strings.ReplaceAll(text, "\u00a0", " ") // text copied from web pages has non-breaking spaces
	text = codeFence.ReplaceAllString(text, "")
	text = windowsPath.ReplaceAllStringFunc(text, keepBackslashes)
	tabLine := 0
	if at := tabIndent.FindStringIndex(text); at != nil && spaceIndent.MatchString(text) {
		tabLine = 1 + strings.Count(text[:at[0]], "\n")
	} else if at != nil {
		text = leadingTabs.ReplaceAllStringFunc(text, func(tabs string) string { return strings.Repeat(" ", len(tabs)) })
	}
	defer func() {
		if recover() != nil { // a mistake in a file must not end a running node
			documents, err = nil, fmt.Errorf("%s is not valid YAML", file)
		}
	}()
	tokens := lexer.Tokenize(text)
	if err := checkShape(file, tokens); err != nil {
		return nil, err
	}
	parsed, err := parser.Parse(tokens, 0)
	if err != nil && tabLine > 0 {
		return nil, fmt.Errorf("%s:%d:1: this line is indented with a tab, and others with spaces: use only spaces", file, tabLine)
	}
	if err != nil {
		return nil, syntaxError(file, err)
	}
	for _, d := range parsed.Docs {
		if d.Body != nil && d.Body.Type() != ast.DirectiveType && d.Body.Type() != ast.NullType {
			documents = append(documents, d.Body)
		}
	}
	return documents, nil
}

var (
	codeFence   = regexp.MustCompile("(?m)^```[a-z]*$") // of Markdown
	tabIndent   = regexp.MustCompile(`(?m)^ *\t[ \t]*[^ \t\n#]`)
	spaceIndent = regexp.MustCompile(`(?m)^ [ \t]*[^ \t\n#]`)
	leadingTabs = regexp.MustCompile(`(?m)^\t+`)
	// windowsPath matches a value such as "C:\temp\new". In double quotes, YAML would read \t as a tab and \n as a line break.
	windowsPath = regexp.MustCompile(`[ \[,]"(?:[A-Za-z]:|~|\.|%\w+%)(?:\\[^\\"\n]+)+\\?"`)
)

// keepBackslashes gives a match of windowsPath single quotes.
func keepBackslashes(match string) string {
	return match[:1] + "'" + strings.ReplaceAll(match[2:len(match)-1], "'", "''") + "'"
}

// countMarks counts the characters at which a token of YAML may end.
func countMarks(text string) (n int) {
	for i := range len(text) {
		if strings.IndexByte("\n[]{},:?&*!|>\"'", text[i]) >= 0 || strings.HasPrefix(text[i:], "- ") || strings.HasPrefix(text[i:], "-\t") {
			n++
		}
	}
	return n
}

// checkShape refuses deep nesting and long names. The parser's memory grows with the product of both.
func checkShape(file string, tokens token.Tokens) error {
	var brackets int
	var columns []int // of the open sections and lists that have no brackets
	open := func(t *token.Token) {
		for len(columns) > 0 && columns[len(columns)-1] >= t.Position.Column {
			columns = columns[:len(columns)-1]
		}
		columns = append(columns, t.Position.Column)
	}
	for _, t := range tokens {
		switch t.Type {
		case token.SequenceStartType, token.MappingStartType:
			brackets++
		case token.SequenceEndType, token.MappingEndType:
			brackets = max(0, brackets-1)
		case token.SequenceEntryType, token.MappingKeyType:
			open(t)
		case token.MappingValueType:
			if t.Prev != nil && len(t.Prev.Value) > maxName {
				return fmt.Errorf("%s: the name is longer than %d bytes", placeOf(file, t.Prev), maxName)
			}
			if t.Prev != nil && brackets == 0 {
				open(t.Prev)
			}
		}
		if brackets+len(columns) > maxDepth {
			return fmt.Errorf("%s: sections and lists are nested more than %d deep", placeOf(file, t), maxDepth)
		}
	}
	return nil
}

// quoted matches what a message of the library repeats of the file.
var quoted = regexp.MustCompile(`:? "(?:[^"\\]|\\.)*"`)

// syntaxError returns the library's error with its place, and without the lines of the file.
func syntaxError(file string, err error) error {
	var e yaml.Error
	if !errors.As(err, &e) || e.GetToken() == nil {
		return fmt.Errorf("%s is not valid YAML", file)
	}
	message := quoted.ReplaceAllString(e.GetMessage(), "")
	advice := "check the indentation, write a space after each colon, and put a value with special characters in single quotes"
	if strings.Contains(message, "already defined") {
		advice = "write each section and each setting once"
	}
	return fmt.Errorf("%s: %s: %s", placeOf(file, e.GetToken()), message, advice)
}

func placeOf(file string, t *token.Token) string {
	return fmt.Sprintf("%s:%d:%d", file, t.Position.Line, t.Position.Column)
}
