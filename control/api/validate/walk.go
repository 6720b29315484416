package validate

import (
	"encoding"
	"fmt"
	"reflect"
	"strings"

	"shoal/control/api"
)

// checkFunc checks one value. at is its name in errors, key its key in fieldLimits. It gets lists, maps and structs
// before their contents.
type checkFunc func(at, key string, v reflect.Value) error

// walk calls check for v and for everything in it, at whatever depth, so that new fields are checked too. It passes
// over unexported fields, and returns the first error. What has a text form of its own is one value, and so are bytes.
func walk(at, key string, v reflect.Value, check checkFunc) error {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	if !v.IsValid() { // nil
		return nil
	}
	if err := check(at, key, v); err != nil || isText(v) || isBytes(v) {
		return err
	}
	switch v.Kind() {
	case reflect.Struct:
		return walkStruct(at, v, check)
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			if err := walk(fmt.Sprintf("%s[%d]", at, i), key+"[]", v.Index(i), check); err != nil {
				return err
			}
		}
	case reflect.Map:
		for entries := v.MapRange(); entries.Next(); {
			if err := walk("a key of "+at, key+"{}", entries.Key(), check); err != nil {
				return err
			}
			in := fmt.Sprintf("%s[%.60q]", at, entries.Key().String())
			if err := walk(in, key+"[]", entries.Value(), check); err != nil {
				return err
			}
		}
	}
	return nil
}

func walkStruct(at string, v reflect.Value, check checkFunc) error {
	for i := range v.NumField() {
		f := v.Type().Field(i)
		if !f.IsExported() {
			continue
		}
		in := at
		if !f.Anonymous {
			in = strings.TrimPrefix(at+"."+f.Name, ".")
		}
		if err := walk(in, v.Type().Name()+"."+f.Name, v.Field(i), check); err != nil {
			return err
		}
	}
	return nil
}

// Nulls refuses a null in a list: no list of the API gives it a meaning, and whoever reads the list would have to
// expect it.
func Nulls(v any) error {
	return walk("", "", reflect.ValueOf(v), func(at, _ string, v reflect.Value) error {
		if v.Kind() != reflect.Slice || v.Type().Elem().Kind() != reflect.Pointer {
			return nil
		}
		for i := range v.Len() {
			if v.Index(i).IsNil() {
				return api.Errorf(api.Invalid, "%s[%d] is null: remove the entry", at, i)
			}
		}
		return nil
	})
}

func isBytes(v reflect.Value) bool {
	return (v.Kind() == reflect.Slice || v.Kind() == reflect.Array) && v.Type().Elem().Kind() == reflect.Uint8
}

func isText(v reflect.Value) bool {
	return v.Type().Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// textOf returns the text of a value for which isText is true.
func textOf(at string, v reflect.Value) (string, error) {
	text, err := v.Interface().(encoding.TextMarshaler).MarshalText()
	if err != nil {
		return "", api.Errorf(api.Invalid, "%s: %w", at, err)
	}
	return string(text), nil
}
