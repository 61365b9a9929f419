package config

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/goccy/go-yaml/ast"
)

// reader reads the tree of a file into a Config. It follows the types of the settings, so it visits nothing that no setting needs.
type reader struct {
	file     string
	config   *Config
	anchors  map[string]ast.Node
	aliases  map[*ast.AliasNode]ast.Node // what each alias stands for
	retired  []string                    // the paths of the retired settings that the file has
	reading  string                      // the path of the setting that is being read; "" between settings
	strict   bool                        // the text is not from a file that 0.2.0 may have read
	mistakes []error

	values, bytes int   // read so far; each use of an alias counts again
	overLimit     error // set once they have exceeded the limits
}

func newReader(file string, into *Config, document ast.Node) *reader {
	r := &reader{file: file, config: into, anchors: map[string]ast.Node{}, aliases: map[*ast.AliasNode]ast.Node{}}
	ast.Walk(r, document)
	return r
}

// Visit connects each alias with the last anchor of its name before it.
func (r *reader) Visit(node ast.Node) ast.Visitor {
	switch n := node.(type) {
	case *ast.AnchorNode:
		if n.Value != nil {
			ast.Walk(r, n.Value) // first, so that an anchor cannot contain itself
		}
		r.anchors[n.Name.GetToken().Value] = n.Value
		return nil
	case *ast.AliasNode:
		r.aliases[n] = r.anchors[n.Value.GetToken().Value]
	}
	return r
}

var errNeedsQuotes = errors.New("a value that begins with *, & or ! needs quotes")

// resolve returns the value behind anchors, aliases and tags, or nil if there is no value.
func (r *reader) resolve(node ast.Node) (ast.Node, error) {
	for node != nil {
		r.values, r.bytes = r.values+1, r.bytes+len(node.GetToken().Value)
		if r.overLimit == nil && (r.values > 2*maxMarks || r.bytes > maxFile) {
			r.overLimit = fmt.Errorf("%s: the aliases make the file too large: use fewer of them", r.place(node))
		}
		if r.overLimit != nil {
			return nil, r.overLimit
		}
		switch n := node.(type) {
		case *ast.NullNode:
			return nil, nil
		case *ast.AnchorNode:
			if node = n.Value; node == nil || node.Type() == ast.NullType {
				return nil, r.tolerate(n, errNeedsQuotes, "the value is ignored")
			}
		case *ast.AliasNode:
			if node = r.aliases[n]; node == nil {
				return nil, errNeedsQuotes
			}
		case *ast.TagNode:
			value, err := r.untag(n)
			if err != nil {
				return nil, err
			}
			node = value
		case *ast.MappingKeyNode:
			r.warn(n, `"?" marks a name in YAML: write NAME: VALUE instead, and put a value that begins with "?" in quotes`)
			node = n.Value
		case *ast.LiteralNode:
			node = n.Value
		default:
			return node, nil
		}
	}
	return nil, nil
}

// entry is a name with its value.
type entry struct {
	name       string
	key, value ast.Node
}

var errNoMapping = errors.New("write names with values, such as {a: b}")

// entries returns the entries of a mapping, and after them those that it takes from others with "<<".
func (r *reader) entries(node ast.Node) ([]entry, error) {
	var all []entry
	seen := map[string]bool{}
	for queue := []ast.Node{node}; len(queue) > 0; queue = queue[1:] {
		next, err := r.resolve(queue[0])
		mapping, is := next.(ast.MapNode)
		switch list, isList := next.(*ast.SequenceNode); {
		case err != nil:
			return nil, err
		case next == nil:
			continue
		case isList && queue[0] != node:
			queue = append(queue, list.Values...)
			r.values += len(list.Values)
			continue
		case !is:
			return nil, errNoMapping
		}
		for i := mapping.MapRange(); i.Next(); {
			if i.Key().IsMergeKey() {
				queue = append(queue, i.Value())
				continue
			}
			name, err := r.text(i.Key())
			if err != nil {
				return nil, err
			}
			if !seen[name] {
				all, seen[name] = append(all, entry{name, i.Key(), i.Value()}), true
			}
		}
	}
	return all, nil
}

// section reads a section of the file into a struct. The path of the whole file is "".
func (r *reader) section(path string, node ast.Node, into reflect.Value) {
	entries, err := r.entries(node)
	switch {
	case errors.Is(err, errNoMapping) && path == "":
		r.wrong(node, "this is not a configuration file: run `ollamamax config example` to see one")
	case errors.Is(err, errNoMapping):
		r.wrong(node, path+" is a section: write its settings below it, indented, each as NAME: VALUE with a space after the colon")
	case err != nil:
		r.wrong(node, path+": "+err.Error())
	}
	for _, e := range entries {
		r.setting(path, e, into)
	}
}

// notName matches the end of a text that is more than a name. That may be a secret whose colon is missing.
var notName = regexp.MustCompile(`(?s)[^\pL\d_.-].*`)

// setting reads one entry of a section. Its name may be a path, as in the documentation: api.listen.
func (r *reader) setting(path string, e entry, section reflect.Value) {
	fields := settingsOf(section)
	name, rest, dotted := strings.Cut(e.name, ".")
	field, known := fields[name]
	at := strings.TrimPrefix(path+"."+name, ".")
	isSection := known && field.Kind() == reflect.Struct
	switch {
	case slices.Contains(retired, at):
		r.retired = append(r.retired, at)
	case isSection && dotted:
		r.setting(at, entry{rest, e.key, e.value}, field)
	case isSection:
		r.section(at, e.value, field)
	case !known || dotted:
		shown := strings.TrimPrefix(fmt.Sprintf("%s.%.40s", path, notName.ReplaceAllString(e.name, "...")), ".")
		r.wrong(e.key, fmt.Sprintf("unknown setting %s: use %s", shown, strings.Join(slices.Sorted(maps.Keys(fields)), ", ")))
	case r.config.Sources[at] != "":
		r.wrong(e.key, at+" is also set at "+r.config.Sources[at]+": remove one of them")
	default:
		r.config.Sources[at], r.reading = r.place(e.key), at
		if err := r.value(at, e.value, field); err != nil {
			r.wrong(e.value, at+": "+err.Error())
		}
		r.reading = ""
	}
}

func (r *reader) place(node ast.Node) string { return placeOf(r.file, node.GetToken()) }

func (r *reader) wrong(node ast.Node, what string) {
	r.mistakes = append(r.mistakes, errors.New(r.place(node)+": "+hideSecrets(what)))
}

// warn adds a warning, unless the file has that one or too many already. An alias may repeat a value thousands of times.
func (r *reader) warn(node ast.Node, what string) {
	warning := r.place(node) + ": " + what
	if len(r.config.Warnings) < maxMistakes && !slices.Contains(r.config.Warnings, warning) {
		r.config.Warnings = append(r.config.Warnings, warning)
	}
}
