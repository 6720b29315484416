package validate

import (
	"encoding/json"
	"reflect"
	"strings"
	"unicode"
	"unicode/utf8"

	"shoal/control/api"
)

// Limits on what a node may report, for every field.
const (
	// ReportedTextMax is the longest string, in bytes.
	ReportedTextMax = 16 << 10
	// ReportedListMax is the most elements of a list or map.
	ReportedListMax = 4096
	// ReportedMessageMax is the length to which messages for users are cut, in bytes.
	ReportedMessageMax = 4 << 10
	// ReportedObjectMax is the largest description of a node, and the largest status of a task, in bytes of JSON. Every
	// manager keeps thousands of them on its disk, in its Raft log.
	ReportedObjectMax = 256 << 10
)

// ReportedSize returns an Invalid error if a value that a node sent is larger than ReportedObjectMax.
func ReportedSize(what string, v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return api.Errorf(api.Invalid, "%s cannot be encoded: %w", what, err)
	}
	if len(raw) > ReportedObjectMax {
		return api.Errorf(api.Invalid, "%s is %d bytes long, the maximum is %d", what, len(raw), ReportedObjectMax)
	}
	return nil
}

// Reported returns an Invalid error if a value that a node sent contains something that no honest node sends:
// strings, lists or maps beyond the limits, control characters, or times that JSON cannot hold. It checks every
// exported field, so new fields are covered too. what is the name of the value in errors.
func Reported(what string, v any) error {
	return walk(what, "", reflect.ValueOf(v), checkReported)
}

func checkReported(at, _ string, v reflect.Value) error {
	if isText(v) { // also refuses times that JSON cannot hold
		text, err := textOf(at, v)
		if err != nil {
			return err
		}
		return reportedText(at, text)
	}
	switch v.Kind() {
	case reflect.String:
		return reportedText(at, v.String())
	case reflect.Slice, reflect.Array, reflect.Map:
		most, unit := ReportedListMax, "elements"
		if isBytes(v) {
			most, unit = ReportedTextMax, "bytes"
		}
		if v.Len() > most {
			return api.Errorf(api.Invalid, "%s has %d %s, the maximum is %d", at, v.Len(), unit, most)
		}
	}
	return nil
}

func reportedText(at, text string) error {
	if len(text) > ReportedTextMax {
		return api.Errorf(api.Invalid, "%s is %d bytes long, the maximum is %d", at, len(text), ReportedTextMax)
	}
	if strings.ContainsFunc(text, isForbiddenControl) {
		return api.Errorf(api.Invalid, "%s contains control characters: %.64q", at, text)
	}
	return nil
}

// isForbiddenControl reports whether r is a control character that could change a terminal or end a key of the store.
func isForbiddenControl(r rune) bool {
	return unicode.IsControl(r) && r != '\n' && r != '\r' && r != '\t'
}

// SanitizeMessage returns a node's message for users as the managers keep it: with spaces for control characters, and
// cut to ReportedMessageMax bytes.
func SanitizeMessage(text string) string {
	if len(text) > ReportedMessageMax {
		end := ReportedMessageMax - len("…")
		for end > 0 && !utf8.RuneStart(text[end]) {
			end--
		}
		text = text[:end] + "…"
	}
	return strings.Map(func(r rune) rune {
		if isForbiddenControl(r) {
			return ' '
		}
		return r
	}, text)
}
