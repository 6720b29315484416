package main

import (
	"regexp"
	"slices"
	"strings"
)

// selection is some tests of a package, by the patterns of go test's flags -run and -skip. An empty path stands for
// any package of a step.
type selection struct{ path, run, skip string }

// includes reports whether go test runs a test, or at least one of its subtests.
func (s selection) includes(id testID) bool {
	if s.path != "" && s.path != relative(id.pkg) {
		return false
	}
	names := strings.Split(id.name, "/")
	runs := func(levels []string) bool { return matchLevels(levels[:min(len(levels), len(names))], names) }
	skips := func(levels []string) bool { return s.skip != "" && matchLevels(levels, names) }
	return slices.ContainsFunc(parsePattern(s.run), runs) && !slices.ContainsFunc(parsePattern(s.skip), skips)
}

// choiceGroup matches the alternatives within one level of a pattern.
var choiceGroup = regexp.MustCompile(`\(([^()]*\|[^()]*)\)`)

// unmatched returns the parts of the -run pattern that match none of the tests. go test accepts such a pattern, so a
// renamed test would leave its suite unnoticed.
func (s selection) unmatched(tests []testID) (parts []string) {
	if s.run == "" {
		return nil
	}
	require := func(levels []string) {
		matches := func(id testID) bool {
			return (s.path == "" || s.path == relative(id.pkg)) && matchLevels(levels, strings.Split(id.name, "/"))
		}
		if !slices.ContainsFunc(tests, matches) {
			parts = append(parts, strings.Join(levels, "/"))
		}
	}
	for _, levels := range parsePattern(s.run) {
		for i, level := range levels {
			if group := choiceGroup.FindStringSubmatch(level); group != nil {
				for choice := range strings.SplitSeq(group[1], "|") {
					require(append(slices.Clone(levels[:i]), strings.Replace(level, group[0], choice, 1)))
				}
			} else if i == len(levels)-1 {
				require(levels)
			}
		}
	}
	return parts
}

// matchLevels reports whether each expression matches the name at its level. A test with fewer levels does not match.
func matchLevels(levels, names []string) bool {
	for i, level := range levels {
		if i >= len(names) || !regexp.MustCompile(level).MatchString(names[i]) {
			return false
		}
	}
	return true
}

// parsePattern splits a pattern as go test does: into alternatives, and each alternative into one expression per level.
func parsePattern(pattern string) (alternatives [][]string) {
	for _, alternative := range splitOutsideGroups(pattern, '|') {
		alternatives = append(alternatives, splitOutsideGroups(alternative, '/'))
	}
	return alternatives
}

func splitOutsideGroups(text string, separator byte) (parts []string) {
	depth, start := 0, 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '(' || c == '[':
			depth++
		case c == ')' || c == ']':
			depth--
		case c == separator && depth == 0:
			parts, start = append(parts, text[start:i]), i+1
		}
	}
	return append(parts, text[start:])
}
