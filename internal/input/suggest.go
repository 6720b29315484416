package input

import "strings"

// suggestLengthMax bounds the words that Closest compares, because the comparison takes quadratic time.
const suggestLengthMax = 128

// Closest returns the candidate that a user most likely meant by a misspelled word, or "" if none is close. It ignores
// letter case, and allows one typing error in a short word and two in a longer one.
func Closest(word string, candidates []string) string {
	if len(word) > suggestLengthMax {
		return ""
	}
	best, limit := "", 1
	if len(word) > 5 {
		limit = 2
	}
	for _, c := range candidates {
		if len(c) > len(word)+limit || len(c) < len(word)-limit {
			continue
		}
		// Of two equally close candidates, prefer the one with the word's length: statsu means status, not stats.
		d := editDistance(strings.ToLower(word), strings.ToLower(c))
		if d < limit || d == limit && (best == "" || len(c) == len(word) && len(best) != len(word)) {
			best, limit = c, d
		}
	}
	return best
}

// Suggest returns " (did you mean X?)" for the closest candidate, or "" if none is close.
func Suggest(word string, candidates []string) string {
	if c := Closest(word, candidates); c != "" {
		return " (did you mean " + c + "?)"
	}
	return ""
}

// editDistance counts insertions, deletions, substitutions and swaps of adjacent bytes.
func editDistance(a, b string) int {
	twoBack, previous, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		twoBack, previous, row = previous, row, twoBack
		row[0] = i + 1
		for j := range len(b) {
			substitute := previous[j]
			if a[i] != b[j] {
				substitute++
			}
			row[j+1] = min(substitute, previous[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], twoBack[j-1]+1)
			}
		}
	}
	return row[len(b)]
}
