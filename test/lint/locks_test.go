package lint

import (
	"go/ast"
	"go/types"
	"maps"
	"slices"
	"strings"
	"testing"

	"shoal/test/lint/names"
)

// waits are the functions that wait for a disk, another process, another machine or the clock.
var waits = []string{
	"(*os.File).Sync", "golang.org/x/sys/unix.Fsync", "golang.org/x/sys/unix.Sync", "time.Sleep",
	"net.Dial", "net.DialTimeout", "(*net.Dialer).Dial", "(*net.Dialer).DialContext", "net/http.Get", "net/http.Post",
	"(*net/http.Client).Do", "(*net/http.Client).Get", "(*net/http.Client).Post",
	"(*os/exec.Cmd).Run", "(*os/exec.Cmd).Output", "(*os/exec.Cmd).CombinedOutput", "(*os/exec.Cmd).Wait",
	"(*sync.WaitGroup).Wait", "shoal/internal/wait.Sleep",
}

// mayWait are functions that wait with mu held, and why nobody suffers from it.
var mayWait = map[string]string{
	"(*shoal/node/runtime/containerd.Runtime).Create": "the lock is that of one container's operations",
	"(*shoal/node/resolver.process).Release":          "the process ends",
}

// locks finds out which functions wait while they hold a mutex.
type locks struct {
	info  *types.Info
	decls map[*types.Func]*ast.FuncDecl
	// why has the function because of which another one waits, nil for those that do not wait.
	why map[*types.Func]*types.Func
}

// calls returns the functions that a piece of code calls itself, in order. What it gives to others to call, or starts
// beside itself, is not among them.
func (l *locks) calls(in ast.Node) (out []*types.Func) {
	ast.Inspect(in, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncLit, *ast.GoStmt:
			return false
		case *ast.CallExpr:
			if f := l.callee(n); f != nil {
				out = append(out, f)
			}
		}
		return true
	})
	return out
}

func (l *locks) callee(call *ast.CallExpr) *types.Func {
	var name *ast.Ident
	switch f := ast.Unparen(call.Fun).(type) {
	case *ast.Ident:
		name = f
	case *ast.SelectorExpr:
		name = f.Sel
	}
	f, _ := l.info.Uses[name].(*types.Func)
	if f == nil {
		return nil
	}
	return f.Origin()
}

// reason returns the function of waits that f comes to call, nil if it calls none.
func (l *locks) reason(f *types.Func) *types.Func {
	if why, known := l.why[f]; known {
		return why
	}
	l.why[f] = nil
	if f.FullName() == "shoal/internal/durable.WriteCache" {
		return nil // it does not wait for the disk
	}
	if slices.Contains(waits, f.FullName()) {
		l.why[f] = f
		return f
	}
	for _, called := range l.comesTo(f) {
		if why := l.reason(called); why != nil {
			l.why[f] = why
			break
		}
	}
	return l.why[f]
}

// comesTo returns the functions that f calls, and for a method of an interface those of the module that it may be.
func (l *locks) comesTo(f *types.Func) (out []*types.Func) {
	if decl := l.decls[f]; decl != nil && decl.Body != nil {
		return l.calls(decl.Body)
	}
	on := f.Signature().Recv()
	if on == nil {
		return nil
	}
	of, is := on.Type().Underlying().(*types.Interface)
	if !is {
		return nil
	}
	for g := range l.decls {
		if has := g.Signature().Recv(); has != nil && g.Name() == f.Name() && types.Implements(has.Type(), of) {
			out = append(out, g)
		}
	}
	return out
}

// mutex returns the mutex that a statement locks or unlocks, as it is written, and which of the two. Only those called
// mu count: they guard memory. One that lets one operation after the other have its way has another name.
func mutex(s ast.Stmt) (name, method string) {
	expr, is := s.(*ast.ExprStmt)
	if !is {
		return "", ""
	}
	call, is := expr.X.(*ast.CallExpr)
	if !is {
		return "", ""
	}
	text := types.ExprString(call.Fun)
	at := strings.LastIndex(text, ".")
	if at < 0 || text[:at] != "mu" && !strings.HasSuffix(text[:at], ".mu") {
		return "", ""
	}
	return text[:at], strings.TrimPrefix(text[at+1:], "R")
}

// waitsIn returns the calls in a list of statements that wait while a mutex is held.
func (l *locks) waitsIn(list []ast.Stmt, held map[string]bool) (found []string) {
	held = maps.Clone(held)
	for _, s := range list {
		switch name, method := mutex(s); method {
		case "Lock":
			held[name] = true
			continue
		case "Unlock":
			delete(held, name)
			continue
		}
		var inner [][]ast.Stmt
		ast.Inspect(s, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.BlockStmt:
				inner = append(inner, n.List)
				return false
			case *ast.CaseClause:
				inner = append(inner, n.Body)
				return false
			case *ast.CommClause:
				inner = append(inner, n.Body)
				return false
			case *ast.FuncLit, *ast.GoStmt, *ast.DeferStmt:
				return false
			case *ast.CallExpr:
				if f := l.callee(n); f != nil && len(held) > 0 && l.reason(f) != nil {
					found = append(found, f.Name()+" comes to "+l.reason(f).FullName())
				}
			}
			return true
		})
		for _, body := range inner {
			found = append(found, l.waitsIn(body, held)...)
		}
	}
	return found
}

// TestLocks: on a node, whoever holds a mutex called mu waits for nothing that may be slow, for others need it even to
// read.
func TestLocks(t *testing.T) {
	m, err := names.LoadTypes("../..")
	if err != nil {
		t.Fatal(err)
	}
	l := &locks{info: m.Info, decls: map[*types.Func]*ast.FuncDecl{}, why: map[*types.Func]*types.Func{}}
	for _, p := range m.Packages {
		for _, file := range p.Files {
			for _, d := range file.Decls {
				if decl, is := d.(*ast.FuncDecl); is {
					if f, is := m.Info.Defs[decl.Name].(*types.Func); is {
						l.decls[f] = decl
					}
				}
			}
		}
	}
	excepted := map[string]bool{}
	for f, decl := range l.decls {
		path := f.Pkg().Path()
		onNode := strings.HasPrefix(path, "shoal/node") && !strings.HasPrefix(path, "shoal/node/runtime/fake")
		if decl.Body == nil || !onNode {
			continue
		}
		found := l.waitsIn(decl.Body.List, map[string]bool{})
		if mayWait[f.FullName()] != "" {
			excepted[f.FullName()] = len(found) > 0
			continue
		}
		for _, call := range found {
			t.Errorf("%s: with mu held, %s", f.FullName(), call)
		}
	}
	for name := range mayWait {
		if !excepted[name] {
			t.Errorf("%s does not wait with mu held, and need not be excepted", name)
		}
	}
}
