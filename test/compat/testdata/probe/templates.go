package main

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"text/template"
	_ "unsafe" // for go:linkname

	"github.com/docker/cli/templates"
)

// probeFunctions contains the functions of every --format template.
//
//go:linkname probeFunctions github.com/docker/cli/templates.basicFunctions
var probeFunctions template.FuncMap

// probeFound receives two lists from {{probe .}}: the templates that work on the command's value, and the templates
// that need the JSON names of its fields.
var probeFound [][]string

var (
	probeName = regexp.MustCompile(`^[A-Za-z]\w*$`)
	_         = probeRegister()
)

func probeRegister() bool {
	probeFunctions["probe"] = func(value any) string {
		var decoded any
		raw, _ := json.Marshal(value)
		json.Unmarshal(raw, &decoded)
		works := func(text string) bool {
			t, err := templates.Parse(text)
			return err == nil && t.Execute(io.Discard, value) == nil
		}
		typed := slices.DeleteFunc(probeWalk("", reflect.ValueOf(value)), func(t string) bool { return !works(t) })
		probeFound = [][]string{typed, slices.DeleteFunc(probeJSON("", decoded), works)}
		return ""
	}
	return true
}

// probeUses returns the ways in which a template can use a value.
func probeUses(path string, v reflect.Value) (uses []string) {
	forms := []string{"{{%s}}", "{{json %s}}"}
	switch v.Kind() {
	case reflect.String:
		forms = []string{"{{%s}}", `{{upper %s}}`, `{{eq %s ""}}`}
	case reflect.Slice, reflect.Map:
		forms = append(forms, "{{len %s}}", `{{join %s ","}}`)
	case reflect.Pointer, reflect.Struct:
		forms = append(forms, "{{not %s}}")
	case reflect.Bool:
		forms = forms[:1]
	}
	if s := reflect.Indirect(v); s.Kind() == reflect.Struct && strings.HasSuffix(s.Type().Name(), "Context") {
		forms = forms[1:] // a row of a table would print docker/cli's private fields
	}
	if path == "" {
		path = "."
	}
	for _, form := range forms {
		uses = append(uses, fmt.Sprintf(form, path))
	}
	return uses
}

// probeWalk returns templates for v and for all fields, elements and methods that it leads to.
func probeWalk(path string, v reflect.Value) []string {
	if v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	if !v.IsValid() {
		return probeUses(path, v)
	}
	found := probeUses(path, v)
	if v.Kind() == reflect.Pointer && v.IsNil() {
		return found
	}
	found = append(found, probeMethods(path, v)...)
	switch v = reflect.Indirect(v); v.Kind() {
	case reflect.Struct:
		for _, f := range reflect.VisibleFields(v.Type()) {
			if field, err := v.FieldByIndexErr(f.Index); err == nil && f.IsExported() {
				found = append(found, probeWalk(path+"."+f.Name, field)...)
			}
		}
	case reflect.Slice:
		if v.Len() > 0 {
			found = append(found, probeWalk("(index "+path+" 0)", v.Index(0))...)
		}
	case reflect.Map:
		keys := v.MapKeys()
		if len(keys) == 0 {
			break
		}
		key := slices.MinFunc(keys, func(a, b reflect.Value) int {
			return strings.Compare(fmt.Sprint(a), fmt.Sprint(b))
		})
		found = append(found, probeWalk(fmt.Sprintf("(index %s %q)", path, fmt.Sprint(key)), v.MapIndex(key))...)
		for _, use := range append(probeUses("$k", key), probeMethods("$k", key)...) {
			found = append(found, "{{range $k, $v := "+path+"}}"+use+"{{end}}")
		}
		found = append(found, "{{"+path+"."+fmt.Sprint(key)+"}}", "{{index "+path+` "absent"}}`)
	}
	return found
}

// probeMethods returns templates that call v's methods. It omits most methods of the standard library's types.
func probeMethods(path string, v reflect.Value) (found []string) {
	standard := !strings.ContainsAny(reflect.Indirect(v).Type().PkgPath(), ".") &&
		reflect.Indirect(v).Type().PkgPath() != ""
	if v.CanAddr() && v.Kind() != reflect.Pointer {
		v = v.Addr()
	}
	for i := range v.NumMethod() {
		m := v.Type().Method(i)
		switch call := path + "." + m.Name; {
		case m.Type.NumOut() != 1 || standard && m.Name != "String" && m.Name != "Unix":
		case m.Type.NumIn() == 1:
			found = append(found, "{{"+call+"}}")
		case m.Type.NumIn() == 2 && m.Type.In(1).Kind() == reflect.String:
			found = append(found, "{{"+call+` "a"}}`)
		}
	}
	return found
}

func probeJSON(path string, value any) (found []string) {
	object, _ := value.(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(object)) {
		if probeName.MatchString(name) {
			found = append(append(found, "{{"+path+"."+name+"}}"), probeJSON(path+"."+name, object[name])...)
		}
	}
	return found
}
