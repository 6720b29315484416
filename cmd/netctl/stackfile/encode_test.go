package stackfile

import (
	"strings"
	"testing"
)

func TestLongValuesStayOnOneLine(t *testing.T) {
	for _, word := range []string{"plain ", "a: b ", "${A:-a b} "} {
		value := strings.Repeat(word, 100) + "end"
		from := saved(t, map[string]string{"compose.yml": "services: {web: {image: a, user: '" + value + "'}}"})
		if text, _, err := Merge(t.Context(), from, false); err != nil || !strings.Contains(string(text), value) {
			t.Errorf("%q is folded: %v\n%s", word, err, text)
		}
	}
}
