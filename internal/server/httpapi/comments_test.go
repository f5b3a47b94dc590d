package httpapi

import (
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/base/english"
)

// source is what the source code of package api says, beyond what reflection shows.
type source struct {
	comments  map[string]string   // by Type or Type.Field; the first paragraph, on one line
	jsonNames map[string][]string // by Field or Type.Field; a bare Field may have several
	values    map[string]string   // the constants and errors, as a description shows them
}

// readSource parses package api.
func readSource(t *testing.T) source {
	s := source{map[string]string{}, map[string][]string{}, map[string]string{}}
	names, _ := filepath.Glob("../../../api/*.go") // the pattern is valid
	positions, files := token.NewFileSet(), []*ast.File{}
	for _, name := range slices.DeleteFunc(names, func(n string) bool { return strings.HasSuffix(n, "_test.go") }) {
		file, err := parser.ParseFile(positions, name, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
		for _, declaration := range file.Decls {
			if group, is := declaration.(*ast.GenDecl); is {
				s.addDeclarations(group)
			}
		}
	}
	// Without an importer the check reports errors, but still evaluates the constants that need no import.
	checked, _ := (&types.Config{IgnoreFuncBodies: true, Error: func(error) {}}).Check("api", positions, files, nil)
	for _, name := range checked.Scope().Names() {
		c, is := checked.Scope().Lookup(name).(*types.Const)
		switch {
		case is && c.Val().Kind() == constant.String:
			s.values[name] = "`" + constant.StringVal(c.Val()) + "`"
		case is && c.Val().Kind() == constant.Int && constant.Sign(c.Val()) < 0:
			s.values[name] = c.Val().String()
		case is && c.Val().Kind() == constant.Int:
			s.values[name] = english.GroupDigits(c.Val().String())
		}
	}
	delete(s.values, "Version") // in a comment, this word means a field
	return s
}

func (s source) addDeclarations(group *ast.GenDecl) {
	for _, spec := range group.Specs {
		switch spec := spec.(type) {
		case *ast.TypeSpec:
			s.comments[spec.Name.Name] = firstParagraph(spec.Doc, group.Doc)
			if structure, is := spec.Type.(*ast.StructType); is {
				s.addFields(spec.Name.Name, structure)
			}
		case *ast.ValueSpec:
			if name := errorName(spec); name != "" {
				s.values[spec.Names[0].Name] = "`" + name + "`"
			}
		}
	}
}

func (s source) addFields(owner string, structure *ast.StructType) {
	for _, f := range structure.Fields.List {
		if f.Tag == nil || len(f.Names) == 0 {
			continue
		}
		tag, _ := strconv.Unquote(f.Tag.Value) // the parser has checked it
		name, _, _ := strings.Cut(reflect.StructTag(tag).Get("json"), ",")
		goName := f.Names[0].Name
		// The line comment comes first: if there are both, the comment above introduces a group of fields.
		s.comments[owner+"."+goName] = firstParagraph(f.Comment, f.Doc)
		s.jsonNames[owner+"."+goName] = []string{name}
		if !slices.Contains(s.jsonNames[goName], name) {
			s.jsonNames[goName] = append(s.jsonNames[goName], name)
		}
	}
}

// firstParagraph returns the first paragraph of the first comment that exists. Further paragraphs are for
// Go programmers only.
func firstParagraph(comments ...*ast.CommentGroup) string {
	for _, comment := range comments {
		if paragraph, _, _ := strings.Cut(comment.Text(), "\n\n"); paragraph != "" {
			return strings.Join(strings.Fields(paragraph), " ")
		}
	}
	return ""
}

// errorName returns the name in a declaration such as ErrX = def(code, errCode, name, description), or "".
func errorName(spec *ast.ValueSpec) string {
	if len(spec.Values) != 1 {
		return ""
	}
	call, is := spec.Values[0].(*ast.CallExpr)
	if !is || types.ExprString(call.Fun) != "def" {
		return ""
	}
	name, _ := strconv.Unquote(types.ExprString(call.Args[2]))
	return name
}
