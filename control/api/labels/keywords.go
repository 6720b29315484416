package labels

import (
	"strconv"
	"strings"

	"shoal/internal/input"
)

// On is the value that turns a switch on.
const On = "on"

// booleans contains the booleans of YAML 1.1, in lower case. Depending on its parser, a client sends an unquoted on as
// "on" or as "true".
var booleans = map[string]bool{
	"on": true, "true": true, "yes": true, "y": true, "off": false, "false": false, "no": false, "n": false,
}

// Value returns the value of a label in the spelling that the reference documents: "stay" for "Stay", and "on" for
// "true". Specs keep the user's spelling, so code must compare keywords with the result of this function.
func Value(set map[string]string, label string) string { return canonical(label, set[label]) }

func canonical(label, value string) string {
	word := strings.ToLower(input.Trim(value))
	on, isBoolean := booleans[word]
	switch label {
	case Remote, Rebalance, HTTPNode, HTTPStrip:
		if on {
			return On
		}
		if isBoolean {
			return Off
		}
		return word
	case Rotate:
		if isBoolean {
			return strconv.FormatBool(on)
		}
		return word
	case Algorithm, Prefer, Source, Return, Ready, Socket, Handover, Move, Drain, Volume, DefaultVolume, DefaultDriver,
		ScheduleOverlap, HTTPProtocol, AllowMode:
		return word
	case HTTPTLS: // the name of a secret is case-sensitive, so readHTTPTLS handles the other keywords
		if isBoolean && !on {
			return TLSOff
		}
	case Schedule:
		if strings.HasPrefix(word, "@") {
			return word
		}
	}
	return strings.TrimSpace(value)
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

// Rotates reports whether the labels of a secret or config allow changes of its content.
func Rotates(set map[string]string) bool { return Value(set, Rotate) == "true" }
