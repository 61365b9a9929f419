package internal_test

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// encoderPackages are the libraries that turn the names of fields into data.
var encoderPackages = regexp.MustCompile(`json|yaml|gob|xml|msgpack|jwt|template`)

// An encodedFinder finds the product's structs that may reach an encoder or a decoder. These are the structs that have a tag, the
// ones that become an empty interface in the product's own code or are passed to an encoder, and all that those contain.
type encodedFinder struct {
	files    *token.FileSet
	info     *types.Info
	roots    []types.Type
	standsIn map[*types.TypeParam][]types.Type // the type arguments of each type parameter
	seen     map[types.Type]bool
	structs  map[token.Pos]*types.Struct // by the position of the first field
}

func findEncodedStructs(t *testing.T) *encodedFinder {
	f := &encodedFinder{
		files: token.NewFileSet(),
		info: &types.Info{
			Types:     map[ast.Expr]types.TypeAndValue{},
			Defs:      map[*ast.Ident]types.Object{},
			Uses:      map[*ast.Ident]types.Object{},
			Instances: map[*ast.Ident]types.Instance{},
		},
		standsIn: map[*types.TypeParam][]types.Type{},
		seen:     map[types.Type]bool{},
		structs:  map[token.Pos]*types.Struct{},
	}
	for _, file := range f.checkProduct(t) {
		f.findRoots(file, nil)
	}
	for name, instance := range f.info.Instances {
		generic, ok := f.info.ObjectOf(name).Type().(interface{ TypeParams() *types.TypeParamList })
		for i := 0; ok && i < generic.TypeParams().Len(); i++ {
			parameter := generic.TypeParams().At(i)
			argument := instance.TypeArgs.At(i)
			f.standsIn[parameter] = append(f.standsIn[parameter], argument)
		}
	}
	for _, root := range f.roots {
		f.visit(root)
	}
	return f
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

// checkProduct type-checks the program's own packages from their source, and returns their files.
func (f *encodedFinder) checkProduct(t *testing.T) (all []*ast.File) {
	testenv.SkipInWine(t, "a Go toolchain")

	const format = "{{.ImportPath}}\t{{.Export}}\t{{.Dir}}\t{{join .GoFiles \" \"}}"
	list := exec.Command("go", "list", "-export", "-deps", "-f", format, "../cmd/...")
	list.Stderr = os.Stderr
	output, err := list.Output()
	if err != nil {
		t.Fatalf("list the packages: %v", err)
	}
	exports := map[string]string{}
	compiled := importer.ForCompiler(f.files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	checked := map[string]*types.Package{}
	config := types.Config{Importer: importerFunc(func(path string) (*types.Package, error) {
		if checked[path] != nil {
			return checked[path], nil
		}
		return compiled.Import(path)
	})}
	for line := range strings.Lines(string(output)) { // a package follows those that it imports
		columns := strings.Split(line, "\t")
		path, folder := columns[0], columns[2]
		exports[path] = columns[1]
		if !strings.HasPrefix(path, ours) {
			continue
		}
		var files []*ast.File
		for name := range strings.FieldsSeq(columns[3]) {
			file, err := parser.ParseFile(f.files, filepath.Join(folder, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		checked[path], err = config.Check(path, f.files, files, f.info)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, files...)
	}
	return all
}

// findRoots looks at each place where a value may become an interface. results are those of the function around the node.
func (f *encodedFinder) findRoots(root ast.Node, results *types.Tuple) {
	ast.Inspect(root, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.FuncDecl:
			signature := f.info.Defs[n.Name].(*types.Func).Signature()
			f.linkReceiver(signature)
			results = signature.Results()
		case *ast.FuncLit:
			f.findRoots(n.Body, f.info.TypeOf(n).(*types.Signature).Results())
			return false
		case *ast.StructType:
			if s, ok := f.info.TypeOf(n).(*types.Struct); ok && (hasTag(s, "json") || hasTag(s, "yaml")) {
				f.roots = append(f.roots, s)
			}
		case *ast.ReturnStmt:
			for i, value := range f.typesOf(n.Results...) {
				f.assign(results.At(i).Type(), value)
			}
		case *ast.AssignStmt:
			for i, value := range f.typesOf(n.Rhs...) {
				f.assign(f.info.TypeOf(n.Lhs[i]), value)
			}
		case *ast.ValueSpec:
			for i, value := range f.typesOf(n.Values...) {
				f.assign(f.info.TypeOf(n.Names[i]), value)
			}
		case *ast.SendStmt:
			f.assign(elementOf(f.info.TypeOf(n.Chan)), f.info.TypeOf(n.Value))
		case *ast.CompositeLit:
			f.findInLiteral(n)
		case *ast.CallExpr:
			f.findInCall(n)
		}
		return true
	})
}

// linkReceiver notes that the type parameters of a method stand for those of its type.
func (f *encodedFinder) linkReceiver(method *types.Signature) {
	for i := range method.RecvTypeParams().Len() {
		receiver := method.Recv().Type()
		if pointer, ok := receiver.(*types.Pointer); ok {
			receiver = pointer.Elem()
		}
		f.standsIn[method.RecvTypeParams().At(i)] = []types.Type{receiver.(*types.Named).Origin().TypeParams().At(i)}
	}
}

func (f *encodedFinder) findInLiteral(literal *ast.CompositeLit) {
	whole := f.info.TypeOf(literal)
	if pointer, ok := whole.(*types.Pointer); ok {
		whole = pointer.Elem()
	}
	s, isStruct := whole.Underlying().(*types.Struct)
	for i, value := range literal.Elts {
		target := elementOf(whole)
		if pair, ok := value.(*ast.KeyValueExpr); ok {
			value = pair.Value
			if isStruct {
				target = f.info.TypeOf(pair.Key)
			}
		} else if isStruct {
			target = s.Field(i).Type()
		}
		f.assign(target, f.info.TypeOf(value))
	}
}

func (f *encodedFinder) findInCall(call *ast.CallExpr) {
	arguments := f.typesOf(call.Args...)
	if f.info.Types[call.Fun].IsType() {
		f.assign(f.info.TypeOf(call.Fun), arguments[0])
		return
	}
	if library := f.libraryOf(call.Fun); library != "" {
		if encoderPackages.MatchString(library) {
			f.roots = append(f.roots, arguments...)
		}
		return
	}
	signature, ok := f.info.TypeOf(call.Fun).Underlying().(*types.Signature)
	if !ok || isName(call.Fun, "panic") {
		return
	}
	last := signature.Params().Len() - 1
	for i, argument := range arguments {
		target := signature.Params().At(min(i, last)).Type()
		if signature.Variadic() && i >= last {
			target = elementOf(target)
		}
		f.assign(target, argument)
	}
}

// libraryOf returns the package of a function that is not the product's, and otherwise "".
func (f *encodedFinder) libraryOf(function ast.Expr) string {
	selector, ok := function.(*ast.SelectorExpr)
	if !ok {
		return ""
	}
	home := f.info.Uses[selector.Sel].Pkg()
	if home == nil || isOurs(home) {
		return ""
	}
	return home.Path()
}

// typesOf returns the type of each value. One call may have several.
func (f *encodedFinder) typesOf(values ...ast.Expr) (all []types.Type) {
	for _, value := range values {
		tuple, ok := f.info.TypeOf(value).(*types.Tuple)
		if !ok {
			all = append(all, f.info.TypeOf(value))
		}
		for v := range tuple.Variables() {
			all = append(all, v.Type())
		}
	}
	return all
}

// assign makes a value a root if it becomes an empty interface.
func (f *encodedFinder) assign(target, value types.Type) {
	if _, isParameter := target.(*types.TypeParam); isParameter || target == nil {
		return
	}
	if i, ok := target.Underlying().(*types.Interface); ok && i.Empty() {
		f.roots = append(f.roots, value)
	}
}

// visit adds the structs that an encoder would find in a value of this type.
func (f *encodedFinder) visit(t types.Type) {
	if t == nil || f.seen[t] {
		return
	}
	f.seen[t] = true
	switch t := types.Unalias(t).(type) {
	case *types.TypeParam:
		for _, argument := range f.standsIn[t] {
			f.visit(argument)
		}
	case *types.Named:
		if isOurs(t.Obj().Pkg()) && !encodesItself(t) {
			f.visit(t.Underlying())
		}
	case *types.Interface:
		f.visitImplementations(t)
	case *types.Struct:
		if t.NumFields() == 0 || !isOurs(t.Field(0).Pkg()) {
			return
		}
		f.structs[t.Field(0).Pos()] = t
		for i := range t.NumFields() {
			for _, format := range formatsOf(t) {
				if isEncoded(t, i, format) {
					f.visit(t.Field(i).Type())
				}
			}
		}
	default:
		f.visit(elementOf(t))
	}
}

func (f *encodedFinder) visitImplementations(i *types.Interface) {
	if i.Empty() {
		return
	}
	for _, object := range f.info.Defs {
		name, ok := object.(*types.TypeName)
		if ok && types.Implements(types.NewPointer(name.Type()), i) {
			f.visit(name.Type())
		}
	}
}

func isOurs(p *types.Package) bool { return p != nil && strings.HasPrefix(p.Path(), ours) }

func encodesItself(t *types.Named) bool {
	methods := types.NewMethodSet(types.NewPointer(t))
	return methods.Lookup(nil, "MarshalJSON") != nil || methods.Lookup(nil, "MarshalText") != nil
}

// elementOf returns what a pointer, a slice, an array, a map or a channel holds, and nil for other types.
func elementOf(t types.Type) types.Type {
	if container, ok := t.Underlying().(interface{ Elem() types.Type }); ok {
		return container.Elem()
	}
	return nil
}

func hasTag(s *types.Struct, key string) bool {
	for i := range s.NumFields() {
		if reflect.StructTag(s.Tag(i)).Get(key) != "" {
			return true
		}
	}
	return false
}

func isEncoded(s *types.Struct, i int, format string) bool {
	visible := s.Field(i).Exported() || s.Field(i).Embedded()
	return visible && reflect.StructTag(s.Tag(i)).Get(format) != "-"
}
