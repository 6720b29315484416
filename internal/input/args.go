package input

import "strings"

// LineEnd returns a command's arguments without the carriage return with which Windows ends the lines of a script: a
// shell takes it for a part of the last argument, or for one of its own.
func LineEnd(args []string) []string {
	if len(args) == 0 {
		return args
	}
	rest, last := args[:len(args)-1], args[len(args)-1]
	switch trimmed := strings.TrimRight(last, "\r"); {
	case trimmed == last:
		return args
	case trimmed == "":
		return rest
	default:
		return append(rest[:len(rest):len(rest)], trimmed)
	}
}

// Flags returns a command's arguments, all of which are flags and their values, with Trim for each value. A long dash
// at the beginning is what word processors write for two short ones.
func Flags(args []string) (flags []string) {
	for _, arg := range LineEnd(args) {
		arg = Trim(arg)
		for _, dash := range []string{"—", "–-", "–"} {
			if name, long := strings.CutPrefix(arg, dash); long {
				arg = "--" + name
				break
			}
		}
		if name, value, given := strings.Cut(arg, "="); given && strings.HasPrefix(name, "--") {
			arg = name + "=" + Trim(value)
		}
		flags = append(flags, arg)
	}
	return flags
}
