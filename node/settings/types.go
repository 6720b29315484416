package settings

import (
	"encoding/json"
	"errors"
	"reflect"
)

// explainType rewrites a JSON type error without the names of Go types. It returns other errors unchanged.
func explainType(err error) error {
	var mistyped *json.UnmarshalTypeError
	if !errors.As(err, &mistyped) {
		return err
	}
	want := "an object in braces"
	switch t := mistyped.Type; {
	case t.Kind() == reflect.String:
		want = "a string in quotes"
	case t.Kind() == reflect.Bool:
		want = "true or false, without quotes"
	case t.Kind() == reflect.Slice:
		want = "a list in square brackets"
	case reflect.Zero(t).CanInt() || reflect.Zero(t).CanUint():
		want = "a whole number, without quotes"
	case reflect.Zero(t).CanFloat():
		want = "a number, without quotes"
	}
	text := "found a JSON " + mistyped.Value + ": expected " + want
	if mistyped.Field != "" {
		text = mistyped.Field + ": " + text
	}
	return errors.New(text)
}
