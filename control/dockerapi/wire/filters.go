package wire

import (
	"bytes"
	"encoding/json"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal/control/api"
)

// maxFilters bounds the values of all filters of one request together.
const maxFilters = 10_000

// Filters are the decoded ?filters= of a list: key → accepted values. All
// methods work on a nil Filters, which accepts everything.
type Filters map[string][]string

// ParseFilters reads the filters of a request: {"key":{"value":true}}, or {"key":["value"]} as clients before 1.22
// sent it. It refuses keys that are not in accepted.
func ParseFilters(r *http.Request, accepted ...string) (Filters, error) {
	f, err := decodeFilters(r.URL.Query().Get("filters"))
	if err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(f)) {
		if !slices.Contains(accepted, key) {
			return nil, api.Errorf(api.Invalid, "invalid filter '%s'", key)
		}
	}
	return f, nil
}

func decodeFilters(text string) (Filters, error) {
	if text == "" {
		return nil, nil
	}
	var raw map[string]json.RawMessage
	if err := json.Unmarshal([]byte(text), &raw); err != nil {
		return nil, api.Errorf(api.Invalid, "invalid filter")
	}
	f, total := Filters{}, 0
	for key, value := range raw {
		values, err := filterValues(value)
		if err != nil {
			return nil, api.Errorf(api.Invalid, "invalid filter '%s'", key)
		}
		if total += len(values); total > maxFilters {
			return nil, api.Errorf(api.Invalid, "too many filter values: the maximum is %d", maxFilters)
		}
		f[key] = values
	}
	return f, nil
}

func filterValues(raw json.RawMessage) ([]string, error) {
	if raw = bytes.TrimSpace(raw); len(raw) > 0 && raw[0] == '[' {
		var list []string
		if err := json.Unmarshal(raw, &list); err != nil {
			return nil, err
		}
		slices.Sort(list)
		return slices.Compact(list), nil
	}
	var set map[string]bool
	if err := json.Unmarshal(raw, &set); err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(set)), nil
}

// Keywords converts the values of the keys to lower case and drops empty values, as Swarm does for the filters whose
// values are keywords.
func (f Filters) Keywords(keys ...string) {
	for _, key := range keys {
		if !f.Has(key) {
			continue
		}
		f[key] = slices.DeleteFunc(f[key], func(value string) bool { return value == "" })
		for i, value := range f[key] {
			f[key][i] = strings.ToLower(value)
		}
	}
}

// Has reports whether the request filters by key.
func (f Filters) Has(key string) bool { return len(f[key]) > 0 }

// Exact reports whether one of the key's values equals got, or the key is not used.
func (f Filters) Exact(key, got string) bool {
	return !f.Has(key) || slices.Contains(f[key], got)
}

// Prefix reports whether got starts with one of the key's values, or the key is not used.
func (f Filters) Prefix(key, got string) bool {
	return f.match(key, func(v string) bool { return strings.HasPrefix(got, v) })
}

// Expressions returns a function that reports whether one of the key's values, as regular expressions, matches a text,
// or the key is not used. A value that is no regular expression matches only itself.
func (f Filters) Expressions(key string) func(got string) bool {
	var expressions []*regexp.Regexp
	for _, v := range f[key] {
		if e, err := regexp.Compile(v); err == nil {
			expressions = append(expressions, e)
		}
	}
	return func(got string) bool {
		return f.Exact(key, got) ||
			slices.ContainsFunc(expressions, func(e *regexp.Regexp) bool { return e.MatchString(got) })
	}
}

func (f Filters) match(key string, ok func(string) bool) bool {
	return !f.Has(key) || slices.ContainsFunc(f[key], ok)
}

// Labels reports whether labels satisfies every value of the key: "k" (the label
// is there) or "k=v" (it is there with that value).
func (f Filters) Labels(key string, labels map[string]string) bool {
	for _, want := range f[key] {
		name, value, hasValue := strings.Cut(want, "=")
		got, ok := labels[name]
		if !ok || hasValue && got != value {
			return false
		}
	}
	return true
}

// Bool reads a filter that holds one truth value, such as dangling.
func (f Filters) Bool(key string) (value, set bool, err error) {
	values := f[key]
	if len(values) == 0 {
		return false, false, nil
	}
	if len(values) == 1 {
		switch values[0] {
		case "1", "true":
			return true, true, nil
		case "0", "false":
			return false, true, nil
		}
	}
	return false, false, api.Errorf(api.Invalid, "invalid filter '%s=%s'", key, values)
}

// untilLayouts are the forms of a time in the filter until. Without a zone, it is the node's.
var untilLayouts = []string{time.RFC3339Nano, "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly}

// Until returns the time before which an object must have been created to be pruned. As in Docker, the filter until is
// a duration before now, a time, or Unix seconds. Without it, every object is old enough.
func (f Filters) Until(now time.Time) (time.Time, error) {
	values := f["until"]
	if len(values) == 0 {
		return now.AddDate(1, 0, 0), nil
	}
	if len(values) > 1 {
		return time.Time{}, api.Errorf(api.Invalid, "more than one until filter specified")
	}
	if d, err := time.ParseDuration(values[0]); err == nil {
		return now.Add(-d), nil
	}
	for _, layout := range untilLayouts {
		if at, err := time.ParseInLocation(layout, values[0], time.Local); err == nil {
			return at, nil
		}
	}
	if seconds, err := strconv.ParseFloat(values[0], 64); err == nil {
		return time.Unix(0, int64(seconds*float64(time.Second))), nil
	}
	return time.Time{}, api.Errorf(api.Invalid,
		"invalid filter 'until=%s': use a timestamp such as 2026-01-31T12:00:00, or a duration such as 24h", values[0])
}
