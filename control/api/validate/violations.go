package validate

import (
	"encoding/json"
	"fmt"
)

// Violations are the reasons to reject a specification. A rule adds each with what it has read of the specification, so
// that Change can tell whether a change has anything to do with it.
type Violations []violation

type violation struct {
	rule string
	read any
	err  error
}

// Add adds a violation unless err is nil. rule names the rule, or the field that it is about. read is all that the rule
// has read of the specification.
func (r *Violations) Add(rule string, read any, err error) {
	if err != nil {
		*r = append(*r, violation{rule, read, err})
	}
}

// Total is what a rule reads if it adds up many fields. While a stored specification is above the limit of a total,
// changes may leave the total as it is, lower it, or raise it by Margin: the fields that make it so large may not be
// those that change.
type Total struct{ Value, Margin int64 }

// Change applies the rules to a specification and returns the error of the first violation, nil if there is none.
//
// A violation does not count if one of the stored specifications has it as well, for the same values. Rules get
// stricter from version to version, and what was accepted once must neither block other changes nor have to be given up
// for them. A new object has no stored specification.
func Change[T any](rules func(*Violations, T), next T, stored ...T) error {
	var found, known Violations
	if rules(&found, next); len(found) == 0 {
		return nil
	}
	for _, s := range stored {
		rules(&known, s)
	}
	accepted := map[string]bool{}
	totals := map[string]int64{}
	for _, k := range known {
		accepted[k.key()] = true
		if t, is := k.read.(Total); is {
			totals[k.rule] = max(totals[k.rule], t.Value)
		}
	}
	for _, f := range found {
		t, isTotal := f.read.(Total)
		if !accepted[f.key()] && !(isTotal && t.Value <= totals[f.rule]+t.Margin && totals[f.rule] > 0) {
			return f.err
		}
	}
	return nil
}

// key identifies the rule and the values that it has read, in the form in which they are stored: an empty list and none
// are the same.
func (f violation) key() string {
	raw, err := json.Marshal(f.read)
	if err != nil { // such as a number that JSON does not have
		raw = fmt.Appendf(nil, "%#v", f.read)
	}
	return f.rule + "\x00" + string(raw)
}
