package stackfile

import (
	"reflect"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
)

// A failed part of the schema makes its valid keys look unknown too, so the error could name the wrong key.
func TestSchemaErrorNamesTheWrongKey(t *testing.T) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[types.ServiceConfig]()) {
		key, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		if field.Anonymous || field.Name == "Extensions" || key == "image" || key == "extends" {
			continue
		}
		for text, want := range map[string]string{
			key + "z: a":   "services.web additional properties '" + key + "z' not allowed",
			key + ": [[]]": key,
		} {
			_, err := LoadPasted(t.Context(), "shop", "services: {web: {image: a, "+text+"}}", nil, false)
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "'image'") {
				t.Errorf("%s: got %v, want %s", text, err, want)
			}
		}
	}
}

// A label that is indented too little becomes a key with dots, and the names of services can contain dots too.
func TestUnknownKeyWithDots(t *testing.T) {
	names := []string{"web", "web.shoal", "my.web", "a.b.c"}
	for _, service := range names {
		for _, key := range []string{"imgae", "traefik.enable", "com.example.team", "web.port"} {
			text := "services:\n"
			for _, name := range names {
				text += "  " + name + ":\n    image: a\n"
				if name == service {
					text += "    " + key + ": a\n"
				}
			}
			want := "services." + service + " additional properties '" + key + "' not allowed"
			if _, err := LoadPasted(t.Context(), "shop", text, nil, false); err == nil ||
				!strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %s", err, want)
			}
		}
	}
}

func TestFileWithManyValuesLoads(t *testing.T) {
	list := "[" + strings.Repeat("a,", entriesMax) + "]"
	text := "services: {web: {image: a}}\n" + repeated(30, "x-%d-%d: "+list+"\n") // 150,000 values
	if _, err := LoadPasted(t.Context(), "shop", text, nil, false); err != nil {
		t.Error(err)
	}
}
