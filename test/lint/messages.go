package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"regexp"
	"slices"
)

// textMatchers lists the files and functions that may inspect the text of a message, with the author of that text.
var textMatchers = map[string]string{
	"control/api/problem/text.go": "nodes and managers of older releases",
	"cmd/netctl/client/errors.go": "daemons of older releases, and Docker's fixed wording",

	"cmd/netctl/compatrequests.go:Ping":           "Docker's client",
	"cmd/netctl/restic/restic.go:create":          "restic",
	"cmd/netctl/sshconfig/sshconfig.go":           "ssh",
	"cmd/netctl/stack.go:Format":                  "compose-go",
	"cmd/netctl/stackfile/buildprogress.go:print": "BuildKit",
	"cmd/netctl/stackfile/locate.go":              "compose-go, the YAML parser, and Docker's fixed wording",
	"cmd/netctl/stackfile/model.go":               "the schema of compose-go",
	"cmd/shoal-build/main.go:Format":              "BuildKit",
	"control/certs/keys.go:parsePair":             "crypto/tls",
	"control/raftnode/hclog.go":                   "hashicorp/raft",
	"control/template/file.go:explain":            "text/template",
	"node/engineapi/exec.go:startExitCode":        "runc",
	"node/netview/tracehints.go:checkProtocol":    "net/http",
	"node/runtime/containerd/pull.go:pullError":   "containerd",
	"node/runtime/errors.go":                      "runc",

	// These functions classify nothing. They avoid printing a name twice.
	"cmd/netctl/http.go:printHTTPRoutes": "Shoal",
	"node/logs/collect.go:missingError":  "Shoal",

	// This function classifies nothing either. It reuses the checks of a move, and removes the advice after the last
	// colon, because that advice does not apply to a standby copy.
	"control/orchestrate/localvolumes/standbytarget.go:place": "Shoal",
}

var (
	// searchFunction matches the functions of the packages strings and bytes that search their first argument.
	searchFunction = regexp.MustCompile(`^(Contains|Has(Pre|Suf)fix|Cut(Prefix|Suffix)?|(Last)?Index|EqualFold)$`)
	regexpMethod   = regexp.MustCompile(`^(Match|Find(All)?)String`)
	messageName    = regexp.MustCompile(`^(?i:err|error|msg|\w*messages?|reason|title|advice|warning|obstacle)$`)
	severalWords   = regexp.MustCompile(`[a-z]{2} [a-z]{2}`)
)

// Messages reports code that searches the text of an error or a status message. Messages contain names that users
// choose, and their wording changes. Comparing a whole message with a named constant is allowed.
func Messages(files []File) (complaints []string) {
	for _, f := range files {
		if f.Test() || testCode(f.Package()) || exemptPackages.MatchString(f.Package()) || textMatchers[f.Path] != "" {
			continue
		}
		for _, declaration := range f.Syntax.Decls {
			if fn, ok := declaration.(*ast.FuncDecl); ok && textMatchers[f.Path+":"+fn.Name.Name] != "" {
				continue
			}
			for n := range ast.Preorder(declaration) {
				if matchesMessage(n) {
					complaints = append(complaints, fmt.Sprintf("%s:%d matches the text of a message: use a problem "+
						"code or a typed error, or list the function in textMatchers if another program wrote the text",
						f.Path, f.Set.Position(n.Pos()).Line))
				}
			}
		}
	}
	return complaints
}

// exemptPackages matches the shared test suites, and the DNS server, whose messages are packets.
var exemptPackages = regexp.MustCompile(`/(runtime|lb)test$|^dns/server$`)

func matchesMessage(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.CallExpr:
		called, ok := n.Fun.(*ast.SelectorExpr)
		if !ok || len(n.Args) == 0 {
			return false
		}
		if pkg, ok := called.X.(*ast.Ident); ok && (pkg.Name == "strings" || pkg.Name == "bytes") {
			return searchFunction.MatchString(called.Sel.Name) &&
				(isMessage(n.Args[0]) || slices.ContainsFunc(n.Args[1:], isPhrase))
		}
		return regexpMethod.MatchString(called.Sel.Name) && slices.ContainsFunc(n.Args, isMessage)
	case *ast.BinaryExpr:
		return (n.Op == token.EQL || n.Op == token.NEQ) && (isPhrase(n.X) || isPhrase(n.Y))
	case *ast.CaseClause:
		return slices.ContainsFunc(n.List, isPhrase)
	}
	return false
}

// isMessage reports whether an expression uses a name that messages have, or a variable that was declared from one.
func isMessage(e ast.Expr) bool {
	for n := range ast.Preorder(e) {
		name, ok := n.(*ast.Ident)
		if !ok {
			continue
		}
		if messageName.MatchString(name.Name) {
			return true
		}
		if name.Obj == nil {
			continue
		}
		if declared, ok := name.Obj.Decl.(*ast.AssignStmt); ok && declared.End() < name.Pos() &&
			slices.ContainsFunc(declared.Rhs, isMessage) {
			return true
		}
	}
	return false
}

// isPhrase reports whether an expression is a string literal of several words, or a concatenation with one.
func isPhrase(e ast.Expr) bool {
	if sum, ok := e.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		return isPhrase(sum.X) || isPhrase(sum.Y)
	}
	literal, ok := e.(*ast.BasicLit)
	return ok && severalWords.MatchString(literal.Value)
}
