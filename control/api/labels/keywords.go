package labels

import (
	"fmt"
	"slices"
	"strings"

	"shoal/internal/input"
)

// The values of a switch.
const (
	On  = "on"
	Off = "off"
)

// Value returns the value of a label in the spelling that the reference documents: "stay" for "Stay", and "on" for
// "true". Specs keep the user's spelling, so code must compare keywords with the result of this function.
func Value(set map[string]string, label string) string { return byName[label].canonical(set[label]) }

func (l Label) canonical(value string) string {
	if l.spell == nil {
		return strings.TrimSpace(value)
	}
	return l.spell(value)
}

// keyword is the spelling of a case-insensitive value.
func keyword(value string) string { return strings.ToLower(input.Trim(value)) }

// onOff and trueFalse are the spellings of a switch that accepts every boolean.
var onOff, trueFalse = boolean(On, Off), boolean("true", "false")

// boolean returns a spelling that converts the booleans of YAML 1.1. Depending on its parser, a client sends an
// unquoted on as "on" or as "true".
func boolean(yes, no string) func(string) string {
	return func(value string) string {
		switch word := keyword(value); word {
		case "on", "true", "yes", "y":
			return yes
		case "off", "false", "no", "n":
			return no
		default:
			return word
		}
	}
}

// oneOf returns the parser of a label that has only keywords and no field in Settings.
func oneOf(keywords ...string) func(*Settings, string) error {
	return func(_ *Settings, value string) error { return checkKeyword(value, keywords...) }
}

func checkKeyword(value string, keywords ...string) error {
	switch {
	case slices.Contains(keywords, value):
		return nil
	case len(keywords) == 1:
		return fmt.Errorf("invalid value %.80q: use %s, or remove the label", value, keywords[0])
	}
	return fmt.Errorf("invalid value %.80q: use %s", value, enumerate(keywords, "or"))
}

// enumerate joins at least two words, as in "a, b or c".
func enumerate(words []string, conjunction string) string {
	last := len(words) - 1
	return strings.Join(words[:last], ", ") + " " + conjunction + " " + words[last]
}

// IsNewSpelling reports whether releases before protocol version 5 would misread the value of a label, because they
// know only the spelling that Value returns.
func IsNewSpelling(set map[string]string, label string) bool {
	old := strings.TrimSpace(set[label])
	switch label {
	case HTTPTLS, HTTPProtocol, HTTPStrip, AllowMode:
		return !strings.EqualFold(input.Trim(old), input.Trim(Value(set, label)))
	case Rotate, DefaultVolume, DefaultDriver:
		old = set[label]
	}
	return old != Value(set, label)
}
