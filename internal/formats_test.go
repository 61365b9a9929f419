package internal_test

import (
	"flag"
	"go/types"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "rewrite "+wireNamesFile)

// wireNamesFile has a line for each struct that is encoded or decoded. It holds only tags, so no Go name can change it.
const wireNamesFile = "testdata/wire-names.txt"

func TestEncodedFieldsKeepTheirExplicitNames(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip(wireNamesFile + " describes the program for Linux")
	}
	found := findEncodedStructs(t)
	var lines []string
	for _, s := range found.structs {
		for _, format := range formatsOf(s) {
			tags, unnamed := wireNames(s, format)
			for _, field := range unnamed {
				t.Errorf("%s: %s may reach an encoder, so give it an explicit name in a %s tag, or the name \"-\"",
					found.files.Position(field.Pos()), field.Name(), format)
			}
			if len(tags) > 0 {
				lines = append(lines, format+" "+strings.Join(tags, " ")+"\n")
			}
		}
	}
	slices.Sort(lines)
	if *update {
		if err := os.WriteFile(wireNamesFile, []byte(strings.Join(lines, "")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	golden, err := os.ReadFile(wireNamesFile)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(slices.Collect(strings.Lines(string(golden))), lines); diff != "" {
		t.Errorf("the encoded names differ from %s (-recorded +now):\n%s\n"+
			"Removing or changing a name breaks a release's promise to its peers, its clients and its stored files.\n"+
			"If you only added names, run: go test ./internal -run ExplicitNames -update", wireNamesFile, diff)
	}
}

// formatsOf returns the formats for which a struct has tags. A struct without tags counts as JSON.
func formatsOf(s *types.Struct) []string {
	switch {
	case !hasTag(s, "yaml"):
		return []string{"json"}
	case hasTag(s, "json"):
		return []string{"json", "yaml"}
	}
	return []string{"yaml"}
}

// wireNames returns the sorted tags of a struct's fields, and the fields whose Go name an encoder would use.
func wireNames(s *types.Struct, format string) (tags []string, unnamed []*types.Var) {
	for i := range s.NumFields() {
		if !isEncoded(s, i, format) {
			continue
		}
		tag := reflect.StructTag(s.Tag(i)).Get(format)
		name, _, _ := strings.Cut(tag, ",")
		if name != "" {
			tags = append(tags, tag)
		} else if !isInlined(s.Field(i)) {
			unnamed = append(unnamed, s.Field(i))
		}
	}
	slices.Sort(tags)
	return tags, unnamed
}

// isInlined reports whether a field is an embedded struct, whose fields an encoder writes in its place.
func isInlined(field *types.Var) bool {
	t := field.Type()
	if pointer, ok := t.(*types.Pointer); ok {
		t = pointer.Elem()
	}
	_, isStruct := t.Underlying().(*types.Struct)
	return field.Embedded() && isStruct
}
