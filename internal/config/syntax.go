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
		return nil, fmt.Errorf("%s is not text, or has UTF-16 without a byte order mark: save it as UTF-8", file)
	}
	if countMarks(text) > maxMarks {
		return nil, fmt.Errorf("%s has more than %d lines and punctuation marks: is it the right file?", file, maxMarks)
	}

	// Text that was copied from a web page may have non-breaking spaces and Markdown's code fences.
	text = strings.ReplaceAll(text, "\u00a0", " ")
	text = codeFence.ReplaceAllString(text, "")
	text = windowsPath.ReplaceAllStringFunc(text, keepBackslashes)
	text, tabLine := replaceTabIndents(text)

	// A file that makes the library panic must not end a running node.
	defer func() {
		if recover() != nil {
			documents = nil
			err = fmt.Errorf("%s is not valid YAML", file)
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
	codeFence   = regexp.MustCompile("(?m)^```[a-z]*$")
	tabIndent   = regexp.MustCompile(`(?m)^ *\t[ \t]*[^ \t\n#]`)
	spaceIndent = regexp.MustCompile(`(?m)^ [ \t]*[^ \t\n#]`)
	leadingTabs = regexp.MustCompile(`(?m)^\t+`)
	// windowsPath matches a value such as "C:\temp\new". In double quotes, YAML would read \t as a tab and \n as a line break.
	windowsPath = regexp.MustCompile(`[ \[,]"(?:[A-Za-z]:|~|\.|%\w+%)(?:\\[^\\"\n]+)+\\?"`)
)

// replaceTabIndents turns the indentation of a text that uses only tabs into spaces, as YAML requires. If the text mixes tabs and
// spaces, it stays as it is, and tabLine is the number of the first line that is indented with a tab. Otherwise tabLine is 0.
func replaceTabIndents(text string) (replaced string, tabLine int) {
	firstTab := tabIndent.FindStringIndex(text)
	if firstTab == nil {
		return text, 0
	}
	if spaceIndent.MatchString(text) {
		return text, 1 + strings.Count(text[:firstTab[0]], "\n")
	}

	toSpaces := func(tabs string) string { return strings.Repeat(" ", len(tabs)) }
	return leadingTabs.ReplaceAllStringFunc(text, toSpaces), 0
}

// keepBackslashes replaces the double quotes of a match of windowsPath with single quotes, in which a backslash escapes nothing.
func keepBackslashes(match string) string {
	separator := match[:1]
	path := match[2 : len(match)-1]
	return separator + "'" + strings.ReplaceAll(path, "'", "''") + "'"
}

// countMarks counts the characters at which a token of YAML may end.
func countMarks(text string) (n int) {
	for i := range len(text) {
		isPunctuation := strings.IndexByte("\n[]{},:?&*!|>\"'", text[i]) >= 0
		isListDash := strings.HasPrefix(text[i:], "- ") || strings.HasPrefix(text[i:], "-\t")
		if isPunctuation || isListDash {
			n++
		}
	}
	return n
}

// checkShape refuses deep nesting and long names. The parser's memory grows with the product of both.
func checkShape(file string, tokens token.Tokens) error {
	// YAML nests with brackets or with indentation. columns is a stack with the indentation of each open block.
	var brackets int
	var columns []int
	openBlock := func(t *token.Token) {
		// A new block closes those that are indented at least as far.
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
			openBlock(t)
		case token.MappingValueType:
			// This token is a colon, so the previous one is a name.
			if t.Prev != nil && len(t.Prev.Value) > maxName {
				return fmt.Errorf("%s: the name is longer than %d bytes", positionOf(file, t.Prev), maxName)
			}
			if t.Prev != nil && brackets == 0 {
				openBlock(t.Prev)
			}
		}

		if brackets+len(columns) > maxDepth {
			return fmt.Errorf("%s: sections and lists are nested more than %d deep", positionOf(file, t), maxDepth)
		}
	}
	return nil
}

// quoted matches the text that an error of the library quotes from the file.
var quoted = regexp.MustCompile(`:? "(?:[^"\\]|\\.)*"`)

// syntaxError returns the library's error with its position and some advice, but without the file's content.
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
	return fmt.Errorf("%s: %s: %s", positionOf(file, e.GetToken()), message, advice)
}

func positionOf(file string, t *token.Token) string {
	return fmt.Sprintf("%s:%d:%d", file, t.Position.Line, t.Position.Column)
}
