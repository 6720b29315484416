// Package names finds every struct in the module that is encoded or decoded as JSON: in the Raft log, in snapshots,
// between nodes, on disk and in command output. Its tests check that released JSON fields, flags, labels, metrics,
// routes and file names have not changed. The package modifies nothing.
package names

import (
	"go/ast"
	"go/types"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// jsonCalls are the functions of encoding/json that write or read a value, with the
// position of that value among their arguments.
var jsonCalls = map[string]int{
	"encoding/json.Marshal": 0, "encoding/json.MarshalIndent": 0, "encoding/json.Unmarshal": 1,
	"(*encoding/json.Encoder).Encode": 0, "(*encoding/json.Decoder).Decode": 0,
}

// finder follows values to encoding/json: through parameters of any type, and through
// type parameters.
type finder struct {
	*Module
	// parameters are those that end as JSON, params their owners and positions.
	parameters map[types.Object]bool
	// generics are type parameters whose values do.
	generics map[*types.TypeParam]bool
	found    map[*types.Named]bool
	grown    bool
}

// Marshalled returns every struct type of the module that is written or read as JSON.
func Marshalled(m *Module) []*types.Named {
	f := &finder{
		Module:     m,
		parameters: map[types.Object]bool{},
		generics:   map[*types.TypeParam]bool{},
		found:      map[*types.Named]bool{},
	}
	for f.grown = true; f.grown; {
		f.grown = false
		for _, p := range m.Packages {
			for _, file := range p.Files {
				ast.Inspect(file, f.visit)
			}
		}
	}
	return slices.SortedFunc(maps.Keys(f.found),
		func(a, b *types.Named) int { return strings.Compare(NameOf(a), NameOf(b)) })
}

// NameOf is a type's package and name, without the module's.
func NameOf(t *types.Named) string {
	return strings.TrimPrefix(t.Obj().Pkg().Path(), "shoal/") + "." + t.Obj().Name()
}

func (f *finder) visit(n ast.Node) bool {
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return true
	}
	name := calledName(call.Fun)
	if name == nil {
		return true
	}
	callee, ok := f.Info.Uses[name].(*types.Func)
	if !ok {
		return true
	}
	if at, ok := jsonCalls[callee.FullName()]; ok && at < len(call.Args) {
		f.value(call.Args[at])
		return true
	}
	signature := callee.Origin().Signature()
	for i := range min(signature.Params().Len(), len(call.Args)) {
		if f.parameters[f.parameter(callee, i)] {
			f.value(call.Args[i])
		}
	}
	if args := f.Info.Instances[name].TypeArgs; args != nil {
		for i := range args.Len() {
			if f.generics[signature.TypeParams().At(i)] {
				f.reach(args.At(i))
			}
		}
	}
	return true
}

// calledName is the name of the function in a call, nil when it has none.
func calledName(fun ast.Expr) *ast.Ident {
	switch fun := ast.Unparen(fun).(type) {
	case *ast.Ident:
		return fun
	case *ast.SelectorExpr:
		return fun.Sel
	case *ast.IndexExpr:
		return calledName(fun.X)
	case *ast.IndexListExpr:
		return calledName(fun.X)
	}
	return nil
}

// parameter is a function's parameter as its body knows it.
func (f *finder) parameter(callee *types.Func, i int) types.Object {
	return callee.Origin().Signature().Params().At(i)
}

// value notes an expression that ends as JSON.
func (f *finder) value(e ast.Expr) {
	if name, ok := ast.Unparen(e).(*ast.Ident); ok {
		if v, ok := f.Info.Uses[name].(*types.Var); ok && types.IsInterface(v.Type()) && !f.parameters[v] {
			f.parameters[v], f.grown = true, true
		}
	}
	f.reach(f.Info.TypeOf(e))
}

// reach notes the types that make up a type.
func (f *finder) reach(t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Pointer:
		f.reach(t.Elem())
	case *types.Slice:
		f.reach(t.Elem())
	case *types.Array:
		f.reach(t.Elem())
	case *types.Map:
		f.reach(t.Elem())
	case *types.TypeParam:
		if !f.generics[t] {
			f.generics[t], f.grown = true, true
		}
	case *types.Struct:
		f.fields(t)
	case *types.Named:
		f.named(t)
	}
}

func (f *finder) named(t *types.Named) {
	if t = t.Origin(); !isShoals(t) || f.found[t] {
		return
	}
	switch under := t.Underlying().(type) {
	case *types.Interface:
		f.implementations(under)
	case *types.Struct:
		if !writesItself(t) {
			f.found[t], f.grown = true, true
			f.fields(under)
		}
	default:
		f.reach(under)
	}
}

// isShoals reports whether a package of this module has the type.
func isShoals(t *types.Named) bool {
	return t.Obj().Pkg() != nil && strings.HasPrefix(t.Obj().Pkg().Path(), "shoal/")
}

func (f *finder) fields(s *types.Struct) {
	for i := range s.NumFields() {
		if s.Field(i).Exported() || s.Field(i).Embedded() {
			f.reach(s.Field(i).Type())
		}
	}
}

// implementations notes every type that may be behind an interface.
func (f *finder) implementations(i *types.Interface) {
	if i.NumMethods() == 0 {
		return
	}
	for _, p := range f.Packages {
		for _, name := range p.Scope().Names() {
			if t, ok := p.Scope().Lookup(name).Type().(*types.Named); ok && !types.IsInterface(t) &&
				types.Implements(types.NewPointer(t), i) {
				f.named(t)
			}
		}
	}
}

// writesItself says whether the type has its own way into JSON.
func writesItself(t *types.Named) bool {
	for _, name := range []string{"MarshalJSON", "MarshalText"} {
		if m, _, _ := types.LookupFieldOrMethod(types.NewPointer(t), true, nil, name); m != nil {
			return true
		}
	}
	return false
}

// Field is a field of a struct as JSON has it.
type Field struct {
	JSON, Kind string
}

// FieldsOf lists a struct's fields in JSON, which include those of the module's structs that are embedded without a
// name.
func FieldsOf(t *types.Named) (out []Field) {
	s := t.Underlying().(*types.Struct)
	for i := range s.NumFields() {
		field := s.Field(i)
		name, _, _ := strings.Cut(reflect.StructTag(s.Tag(i)).Get("json"), ",")
		if field.Embedded() && name == "" {
			if inner, ok := field.Type().(*types.Named); ok && isShoals(inner) && !writesItself(inner) {
				out = append(FieldsOf(inner), out...) // the outer field counts if both have the same name
			}
			continue
		}
		if !field.Exported() || name == "-" {
			continue
		}
		f := Field{JSON: name, Kind: kindOf(field.Type())}
		if name == "" {
			f.JSON = field.Name()
		}
		out = append(out, f)
	}
	return out
}

// kindOf says what JSON a type becomes.
func kindOf(t types.Type) string {
	if p, ok := types.Unalias(t).(*types.Pointer); ok {
		return kindOf(p.Elem())
	}
	if named, ok := types.Unalias(t).(*types.Named); ok && writesItself(named) {
		return "own"
	}
	switch u := t.Underlying().(type) {
	case *types.Basic:
		switch {
		case u.Info()&types.IsBoolean != 0:
			return "bool"
		case u.Info()&types.IsNumeric != 0:
			return "number"
		}
		return "string"
	case *types.Slice:
		if b, ok := u.Elem().Underlying().(*types.Basic); ok && b.Kind() == types.Byte {
			return "bytes"
		}
		return "list of " + kindOf(u.Elem())
	case *types.Array:
		return "list of " + kindOf(u.Elem())
	case *types.Map:
		return "map of " + kindOf(u.Elem())
	case *types.Struct:
		return "object"
	}
	return "any"
}
