package stackfile

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"go.yaml.in/yaml/v4"

	"shoal/cmd/netctl/apispec"
)

// always wraps a value that is written also if it is zero or empty.
type always struct{ Value any }

// style says how values are written.
type style struct {
	// short leaves out the keys of a mapping whose values are zero or empty.
	short bool
	// escaped doubles each $, so that it stays one when the file is read. No variable is inserted into keys.
	escaped bool
}

// encode returns a file as YAML.
func (s style) encode(file mapping) ([]byte, error) { return EncodeYAML(s.node(file)) }

// EncodeYAML returns a value as YAML. It never folds a long line, because scripts process the result with grep and sed.
func EncodeYAML(value any) ([]byte, error) {
	return yaml.Dump(value, yaml.WithV3Defaults(), yaml.WithIndent(2), yaml.WithLineWidth(-1))
}

// isEmpty reports whether a value says nothing. A pointer says something even if it points to zero.
func isEmpty(value any) bool {
	if m, is := value.(mapping); is {
		return !slices.ContainsFunc(sorted(m), func(key string) bool { return !isEmpty(m[key]) })
	}
	v := reflect.ValueOf(value)
	return value == nil || v.IsZero() || (v.Kind() == reflect.Map || v.Kind() == reflect.Slice) && v.Len() == 0
}

func (s style) node(value any) *yaml.Node {
	switch value := value.(type) {
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}
	case always:
		return s.node(value.Value)
	case os.FileMode:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprintf("0%o", uint32(value))}
	case time.Duration:
		return textNode(zeroUnits.ReplaceAllString(value.String(), "$1$2"))
	}
	switch v := reflect.ValueOf(value); v.Kind() {
	case reflect.Pointer:
		return s.node(v.Elem().Interface())
	case reflect.Map:
		return s.mappingNode(v)
	case reflect.Slice:
		list := &yaml.Node{Kind: yaml.SequenceNode}
		for i := range v.Len() {
			list.Content = append(list.Content, s.node(v.Index(i).Interface()))
		}
		return list
	case reflect.String, reflect.Struct:
		if s.escaped {
			return textNode(strings.ReplaceAll(fmt.Sprint(value), "$", "$$"))
		}
		return textNode(fmt.Sprint(value))
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(value)}
}

// zeroUnits matches the end of a duration such as 1m0s or 2h0m0s.
var zeroUnits = regexp.MustCompile(`(h)0m0s$|(m)0s$`)

// firstKeys come before the others, which are sorted.
var firstKeys = []string{"version", "services", "image", "type", "source", "target"}

func (s style) mappingNode(v reflect.Value) *yaml.Node {
	keys, out := v.MapKeys(), &yaml.Node{Kind: yaml.MappingNode}
	apispec.SortBy(keys, func(key reflect.Value) string {
		if i := slices.Index(firstKeys, key.String()); i >= 0 && v.Type().Elem().Kind() != reflect.String {
			return fmt.Sprint("0", i)
		}
		return "1" + key.String()
	})
	_, ours := v.Interface().(mapping) // other maps are the user's, such as labels, where an empty value counts
	for _, key := range keys {
		if value := v.MapIndex(key).Interface(); !s.short || !ours || !isEmpty(value) {
			out.Content = append(out.Content, textNode(key.String()), s.node(value))
		}
	}
	return out
}

// bareText matches what needs no quotes, unless otherType matches it too.
var (
	bareText  = regexp.MustCompile(`^(?:[A-Za-z_/]|\d+[a-df-np-w]+\b)(?:[\w/.@=+,-]|[: ][\w/])*$`)
	otherType = regexp.MustCompile(`^(?i:y|n|yes|no|on|off|true|false|null|0b.*)$`)
)

// textNode returns a node that every reader of YAML takes for this text. It escapes what a terminal would obey.
func textNode(text string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text, Style: yaml.DoubleQuotedStyle}
	hidden := strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && r != '\t' && !unicode.IsPrint(r) })
	switch {
	case bareText.MatchString(text) && !otherType.MatchString(text):
		n.Style = 0
	case strings.Contains(text, "\n") && !hidden && strings.TrimLeft(text, " \t\n") == text:
		n.Style = yaml.LiteralStyle
	}
	return n
}
