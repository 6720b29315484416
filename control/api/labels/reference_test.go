package labels

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite "+referencePage)

const referencePage = "../../../docs/reference/labels.md"

const referenceIntro = `# Labels

Labels that start with ''shoal.'' configure the features that Docker has no flag for. In a stack file, put service
labels under ''deploy.labels''. The ''labels'' key of a service sets container labels, which do not configure Shoal.

~~~yaml
services:
  web:
    image: nginx
    deploy:
      labels:
        shoal.lb.sticky: 10m
~~~

On the command line, use ''docker service create --label'', ''docker service update --label-add'' or
''docker node update --label-add''.

Shoal rejects unknown ''shoal.*'' labels, invalid values, and labels on an object that they do not apply to.

Keywords such as ''stay'' are case-insensitive. A switch accepts ''on'', ''true'' and ''yes'', or ''off'', ''false'' and
''no''. The docker CLI rejects an unquoted ''true'' or ''false'' as a label value in a stack file, but ''netctl''
accepts it.

This page is generated from the doc comments in ''control/api/labels''. To change it, edit the comments and run
''go test ./control/api/labels -run TestReference -update''.
`

const referenceEnd = `
## Labels that Shoal sets

| Label | Set on | Description |
|---|---|---|
| ''shoal.balancer'' | engine, in ''docker info'' and ''docker node inspect'' | The node's preferred load balancer. |
| ''shoal.go'' | engine | The Go version that ''shoald'' was built with. |
| ''shoal.reused'' | volume | Keeps an anonymous volume that a container has mounted by name from being removed. |

The labels ''shoal.name'', ''shoal.plugin'', ''shoal.parent'', ''shoal.private'', ''shoal.pulled'' and ''shoal.used''
are internal. You may see them when you inspect containerd directly.
`

// TestReference checks that the label reference matches the doc comments. With -update, it rewrites the page.
func TestReference(t *testing.T) {
	rows := referenceRows(t)
	markdown := strings.NewReplacer("''", "`", "~~~", "```") // a raw string cannot contain backticks
	want := markdown.Replace(referenceIntro)
	for _, topic := range topics {
		want += fmt.Sprintf("\n## %s\n\nSee %s.\n\n", topic.title, topic.guide) +
			"| Label | Applies to | Values | Default | Description |\n|---|---|---|---|---|\n"
		for _, label := range topic.labels {
			if rows[label.Name] == "" {
				t.Fatalf("label %s has no constant, or is declared twice", label.Name)
			}
			want += rows[label.Name]
			delete(rows, label.Name)
		}
	}
	want += markdown.Replace(referenceEnd)
	if *update {
		if err := os.WriteFile(referencePage, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(referencePage); err != nil || string(got) != want {
		t.Errorf("%s is out of date (%v): run this test with -update", referencePage, err)
	}
}

// referenceRows returns a table row for each shoal.* constant in the package's source, keyed by label.
func referenceRows(t *testing.T) map[string]string {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string]string{}
	for _, name := range slices.DeleteFunc(files, func(n string) bool { return strings.HasSuffix(n, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			if group, ok := decl.(*ast.GenDecl); ok && group.Tok == token.CONST {
				addRows(t, rows, group)
			}
		}
	}
	return rows
}

var labelComment = regexp.MustCompile(`(?s)^(\w+) (.+)\nValues: (.+)\nDefault: (.+)\n$`)

func addRows(t *testing.T, rows map[string]string, group *ast.GenDecl) {
	for _, spec := range group.Specs {
		constant := spec.(*ast.ValueSpec)
		doc := constant.Doc
		if !group.Lparen.IsValid() {
			doc = group.Doc
		}
		for i, value := range constant.Values {
			literal, ok := value.(*ast.BasicLit)
			if !ok {
				continue
			}
			label, name := strings.Trim(literal.Value, "\"`"), constant.Names[i].Name
			if !IsShoal(label) || label == prefix {
				continue
			}
			parts := labelComment.FindStringSubmatch(doc.Text())
			if parts == nil || parts[1] != name {
				t.Fatalf(`the comment of %s needs a description, a "Values:" line and a "Default:" line`, name)
			}
			rows[label] = fmt.Sprintf("| `%s` | %s | %s | %s | %s |\n", label, appliesTo(t, label), cell(parts[3]),
				cell(parts[4]), cell(parts[2]))
		}
	}
}

// cell joins the lines of a comment and capitalizes the first word.
func cell(text string) string {
	return strings.ToUpper(text[:1]) + strings.ReplaceAll(text[1:], "\n", " ")
}

// appliesTo returns the kinds of objects that accept the label.
func appliesTo(t *testing.T, label string) string {
	var kinds []string
	for kind := Service; kind != 0; kind <<= 1 {
		if Lookup(label).On&kind != 0 {
			kinds = append(kinds, kind.String())
		}
	}
	if len(kinds) == 0 {
		t.Fatalf("no object accepts the label %s: declare it in a topic", label)
	}
	return strings.Join(kinds, ", ")
}
