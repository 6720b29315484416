//go:build lab

package compat

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// unstable matches memory addresses, current times, Go's version, new credentials, temporary names, and the networks
// that "ps" lists in random order.
var unstable = regexp.MustCompile(`0x[0-9a-f]{6,}|\b(1[7-9]|2\d)\d{8}(\.\d+)?\b|` +
	`20[2-9]\d-?\d\d-?\d\dT[\d:.]+Z?|go1\.[\d.]+|` +
	`MII[\w+/=]{40,}|SHOAL[A-Z]+-\w+|dockerfile\.\w+|web,ingress|ingress,web`)

func stable(text string) string { return unstable.ReplaceAllString(text, "…") }

// differences returns how got differs from a release's result. It ignores what may change between releases: messages,
// tables, additional JSON fields, and additional requests that change nothing.
func differences(l line, want, got result) (found []string) {
	if want.Exit != got.Exit {
		return []string{fmt.Sprintf("exit code %d instead of %d: %.200q", got.Exit, want.Exit, got.Stderr+want.Stderr)}
	}
	if forPrograms(l, want.Stdout) {
		found = compareOutput(want.Stdout, got.Stdout)
	}
	if want.Exit != 0 && !slices.ContainsFunc(got.Requests, request.changes) { // it may fail earlier
		return found
	}
	return append(found, compareRequests(want.Requests, got.Requests)...)
}

// forPrograms reports whether output is JSON, comes from a template, or lists names or IDs.
func forPrograms(l line, output string) bool {
	if slices.Contains(l.args, "--help") {
		return false
	}
	templated := slices.ContainsFunc(l.args, func(arg string) bool { return strings.Contains(arg, "{{") })
	first, _, _ := strings.Cut(output, "\n")
	return templated || decode([]byte(output)) != nil || decode([]byte(first)) != nil ||
		output != "" && !strings.Contains(output, " ")
}

// compareOutput compares two outputs as one JSON value if it can, and otherwise line by line.
func compareOutput(want, got string) (found []string) {
	if want == got {
		return nil
	}
	if a, b := decode([]byte(want)), decode([]byte(got)); a != nil && b != nil {
		return compareJSON("output", a, b)
	}
	a, b := strings.Split(want, "\n"), strings.Split(got, "\n")
	if len(a) == 1 || len(a) != len(b) {
		return compareJSON("output", want, got)
	}
	for i := range a {
		found = append(found, compareOutput(a[i], b[i])...)
	}
	return found
}

// part returns r with the output of the ith of n templates, which a list prints once for each object.
func (r result) part(i, n int) result {
	if n > 1 {
		var own []string
		for all := strings.Split(r.Stdout, separator); i < len(all)-1; i += n {
			own = append(own, strings.TrimPrefix(all[i], "\n"))
		}
		r.Stdout = strings.Join(own, "\n")
	}
	r.Stdout = strings.ReplaceAll(r.Stdout, separator, "")
	return r
}

// compareJSON returns the values of want that got lacks or has changed.
func compareJSON(path string, want, got any) (found []string) {
	switch want := want.(type) {
	case map[string]any:
		got, ok := got.(map[string]any)
		if !ok {
			break
		}
		for _, name := range slices.Sorted(maps.Keys(want)) {
			if value, present := got[name]; present {
				found = append(found, compareJSON(path+"."+name, want[name], value)...)
			} else {
				found = append(found, fmt.Sprintf("%s.%s is missing", path, name))
			}
		}
		return found
	case []any:
		got, ok := got.([]any)
		if !ok || len(got) != len(want) {
			break
		}
		for i := range want {
			found = append(found, compareJSON(path+"[]", want[i], got[i])...)
		}
		return found
	}
	a, b := stable(string(encode(want))), stable(string(encode(got)))
	if a == b {
		return nil
	}
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	same = max(same-60, 0)
	return []string{fmt.Sprintf("%s is %.200s instead of %.200s", path, b[same:], a[same:])}
}

// missingFields returns the JSON fields of a later release that got lacks.
func missingFields(later, got result) []string {
	return slices.DeleteFunc(compareOutput(later.Stdout, got.Stdout), func(difference string) bool {
		return !strings.HasSuffix(difference, " is missing")
	})
}

// compareRequests requires the same changes in any order, and the same parameters for a query that both have sent.
func compareRequests(want, got []request) (found []string) {
	changes := func(all []request) (targets []string) {
		for _, r := range all {
			if r.changes() && !strings.HasSuffix(r.Target, "/resize") {
				targets = append(targets, r.Target)
			}
		}
		return slices.Sorted(slices.Values(targets))
	}
	if a, b := changes(want), changes(got); !slices.Equal(a, b) {
		return []string{fmt.Sprintf("requests are %q instead of %q", b, a)}
	}
	for _, w := range want {
		var closest []string
		for _, g := range got {
			if g.Target != w.Target {
				continue
			}
			a, b := w.meaning(), g.meaning()
			if closest = compareJSON(w.Target, a, b); closest == nil {
				for _, difference := range compareJSON(w.Target, b, a) {
					closest = append(closest, strings.Replace(difference, " is missing", " is new", 1))
				}
			}
			if closest == nil {
				break
			}
		}
		found = append(found, closest...)
	}
	return found
}

// meaning returns the request's parameters and body, in one spelling of those that the daemon treats alike.
func (r request) meaning() any {
	query := map[string]any{}
	for name, values := range r.Query {
		switch value := strings.Join(values, ","); value {
		case "", "0", "false", "null", "{}", "[]", "all":
		case "true":
			query[name] = "1"
		default:
			query[name] = value
		}
	}
	switch {
	case r.Target == "GET /images/json": // shoald has no intermediate images
		delete(query, "all")
	case r.Target == "GET /system/df": // the response of API 1.51 is always verbose
		delete(query, "verbose")
	case query["rollback"] == "none":
		delete(query, "rollback")
	}
	if r.Body == nil {
		r.Body = map[string]any{}
	}
	return map[string]any{"query": query, "body": withoutNulls(r.Body)}
}

// withoutNulls removes the fields of a request that mean the same when they are absent, and replaces random values.
func withoutNulls(v any) any {
	object, ok := v.(map[string]any)
	if !ok {
		return v
	}
	kept := map[string]any{}
	for name, value := range object {
		if name == "TokenDigest" {
			value = "random"
		}
		if value != nil && value != "" && (name != "ConsoleSize" || fmt.Sprint(value) != "[0 0]") {
			kept[name] = withoutNulls(value)
		}
	}
	return kept
}
