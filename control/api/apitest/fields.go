// Package apitest walks the fields of Docker's API types, so that tests can check how Shoal handles every field that a
// user can set.
package apitest

import (
	"encoding"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

// Fields returns the paths of all fields in a type that have a value of their own.
func Fields(t reflect.Type, path string) (out []string) {
	switch {
	case t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return []string{path}
	case t.Kind() == reflect.Pointer:
		return Fields(t.Elem(), path)
	case t.Kind() == reflect.Slice:
		if in := Fields(t.Elem(), path+"[]"); len(in) > 1 || in[0] != path+"[]" {
			return in
		}
		return []string{path}
	case t.Kind() != reflect.Struct || t.NumField() == 0:
		return []string{path}
	}
	for _, f := range reflect.VisibleFields(t) {
		if len(f.Index) == 1 && f.Anonymous {
			out = append(out, Fields(f.Type, path)...)
		} else if len(f.Index) == 1 && f.IsExported() {
			out = append(out, Fields(f.Type, strings.TrimPrefix(path+"."+f.Name, "."))...)
		}
	}
	return out
}

// Set sets the field at the path to the value in JSON, or to some value that is not its default. It makes what the
// path leads through.
func Set(t *testing.T, v reflect.Value, path, value string) {
	t.Helper()
	for v.Kind() == reflect.Pointer {
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		v = v.Elem()
	}
	if rest, is := strings.CutPrefix(path, "[]"); is {
		if v.Len() == 0 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}
		Set(t, v.Index(0), strings.TrimPrefix(rest, "."), value)
		return
	}
	if path != "" {
		end := strings.IndexAny(path, ".[")
		if end < 0 {
			end = len(path)
		}
		Set(t, v.FieldByName(path[:end]), strings.TrimPrefix(path[end:], "."), value)
		return
	}
	if value == "" {
		value = someValue(v)
	}
	if err := json.Unmarshal([]byte(value), v.Addr().Interface()); err != nil {
		t.Fatalf("%s cannot be %s: %v", v.Type(), value, err)
	}
}

// someValue returns a value of the type that is not its default, as JSON.
func someValue(v reflect.Value) string {
	switch v.Kind() {
	case reflect.Bool:
		return "true"
	case reflect.String:
		return `"x"`
	case reflect.Map:
		return `{"x":` + someValue(reflect.Zero(v.Type().Elem())) + `}`
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return `"eA=="`
		}
		return "[" + someValue(reflect.Zero(v.Type().Elem())) + "]"
	case reflect.Struct:
		return "{}"
	}
	return "1"
}
