package lint

import (
	"fmt"
	"go/ast"
	"go/types"
	"slices"
	"strconv"
	"strings"
)

// purePackages lists the packages that must return the same output for the same input. They use no clock, no randomness
// and no input or output.
var purePackages = []string{
	"control/store", "control/fsm", "control/alloc", "control/scheduler", "control/orchestrate", "control/template",
	"control/bootstrap",
	"control/backup", "control/access", "control/overview",
	"overlay/endpoint", "overlay/vxlan", "overlay/wireguard", "dataplane/lb", "dataplane/ruleset", "dataplane/trace",
	"dns/zone",
	"dns/resolvconf", "node/plan", "node/settings", "node/allowlist", "overlay/floating", "overlay/nodetunnel",
}

// impureCalls lists the functions that a pure package may not use, by package.
var impureCalls = map[string][]string{
	"time": {"Now", "Since", "Until", "After", "AfterFunc", "Tick", "NewTimer", "NewTicker", "Sleep"},
	"os":   {"Open", "Create", "ReadFile", "WriteFile", "Getenv", "OpenFile"},
	"net":  {"Dial", "Listen", "ListenPacket", "DialTimeout", "Interfaces"},
}

// impureImports lists the packages that a pure package may not import.
var impureImports = []string{"math/rand", "math/rand/v2", "crypto/rand"}

// Pure reports clocks, randomness, input and output in pure packages.
func Pure(files []File) (complaints []string) {
	for _, f := range files {
		if f.Test() || !inPurePackage(f) {
			continue
		}
		for _, spec := range f.Syntax.Imports {
			if p, err := strconv.Unquote(spec.Path.Value); err == nil && slices.Contains(impureImports, p) {
				complaints = append(complaints, fmt.Sprintf("%s imports %s in a pure package", f.Path, p))
			}
		}
		ast.Inspect(f.Syntax, func(n ast.Node) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok {
				return true
			}
			if x, ok := sel.X.(*ast.Ident); ok && x.Obj == nil && slices.Contains(impureCalls[x.Name], sel.Sel.Name) {
				complaints = append(complaints,
					fmt.Sprintf("%s:%d: %s.%s in a pure package", f.Path, f.Set.Position(sel.Pos()).Line, x.Name,
						sel.Sel.Name))
			}
			return true
		})
	}
	return complaints
}

func inPurePackage(f File) bool {
	pkg := f.Package()
	if strings.HasSuffix(pkg, "test") { // helpers for tests
		return false
	}
	return slices.ContainsFunc(purePackages, func(parent string) bool { return within(pkg, parent) })
}

// namespaceCalls lists the functions that only overlay/netns may use.
var namespaceCalls = map[string][]string{
	"runtime": {"LockOSThread"},
	"unix":    {"Setns", "Unshare"},
	"netns":   {"Set", "New"},
}

// Threads reports thread locks and namespace switches outside overlay/netns.
func Threads(files []File) (complaints []string) {
	for _, f := range files {
		if f.Test() || f.Package() == "overlay/netns" {
			continue
		}
		ast.Inspect(f.Syntax, func(n ast.Node) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok {
				return true
			}
			if x, ok := sel.X.(*ast.Ident); ok && x.Obj == nil &&
				slices.Contains(namespaceCalls[x.Name], sel.Sel.Name) {
				complaints = append(complaints,
					fmt.Sprintf("%s:%d: %s.%s outside overlay/netns", f.Path, f.Set.Position(sel.Pos()).Line, x.Name,
						sel.Sel.Name))
			}
			return true
		})
	}
	return complaints
}

// SocketTimeouts reports the options SO_RCVTIMEO and SO_SNDTIMEO. The kernel restarts no call on such a socket after a
// signal, so that it fails now and then with EINTR: Go's runtime signals its own threads.
func SocketTimeouts(files []File) (complaints []string) {
	for _, f := range files {
		ast.Inspect(f.Syntax, func(n ast.Node) bool {
			if id, ok := n.(*ast.Ident); ok && (id.Name == "SO_RCVTIMEO" || id.Name == "SO_SNDTIMEO") {
				complaints = append(complaints, fmt.Sprintf("%s:%d: %s lets signals fail calls: set a deadline, or "+
					"use netnstest.Receive", f.Path, f.Set.Position(id.Pos()).Line, id.Name))
			}
			return true
		})
	}
	return complaints
}

// unfinished lists words that announce unfinished work.
var unfinished = []string{"TODO", "FIXME", "XXX", "not implemented", "placeholder", "for now"}

// Unfinished reports comments that announce unfinished work.
func Unfinished(files []File) (complaints []string) {
	for _, f := range files {
		if f.Package() == "test/lint" {
			continue
		}
		for _, group := range f.Syntax.Comments {
			for _, word := range unfinished {
				if strings.Contains(group.Text(), word) {
					complaints = append(complaints,
						fmt.Sprintf("%s:%d: a comment says %q", f.Path, f.Set.Position(group.Pos()).Line, word))
				}
			}
		}
	}
	return complaints
}

// Skips reports tests that skip themselves without naming a missing feature.
func Skips(files []File) (complaints []string) {
	for _, f := range files {
		if !f.Test() {
			continue
		}
		ast.Inspect(f.Syntax, func(n ast.Node) bool {
			switch fn := n.(type) {
			case *ast.FuncDecl:
				complaints = append(complaints, skipsIn(f, fn.Type, fn.Body)...)
			case *ast.FuncLit:
				complaints = append(complaints, skipsIn(f, fn.Type, fn.Body)...)
			}
			return true
		})
	}
	return complaints
}

// skipsIn reports calls of Skip methods on a function's parameters of package testing. A property test may skip a
// generated value.
func skipsIn(f File, kind *ast.FuncType, body *ast.BlockStmt) (complaints []string) {
	tests := map[string]bool{}
	for _, param := range kind.Params.List {
		if strings.Contains(types.ExprString(param.Type), "testing.") {
			for _, name := range param.Names {
				tests[name.Name] = true
			}
		}
	}
	if len(tests) == 0 || body == nil {
		return nil
	}
	ast.Inspect(body, func(n ast.Node) bool {
		if _, nested := n.(*ast.FuncLit); nested {
			return false // Skips checks nested functions separately
		}
		sel, ok := n.(*ast.SelectorExpr)
		if !ok || !strings.HasPrefix(sel.Sel.Name, "Skip") {
			return true
		}
		if x, ok := sel.X.(*ast.Ident); ok && tests[x.Name] {
			complaints = append(complaints,
				fmt.Sprintf("%s:%d: a test is skipped without test/framework/need",
					f.Path, f.Set.Position(sel.Pos()).Line))
		}
		return true
	})
	return complaints
}
