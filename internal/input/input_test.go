package input

import (
	"encoding/binary"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"
)

// around has what people leave around a value, by who does it.
var around = map[string][2]string{
	"a clipboard": {" ", "\n"}, "Windows": {"", "\r\n"}, "an editor": {"\ufeff", ""}, "a tab": {"\t", "\t"},
	"a web page": {"\u00a0", "\u200b"}, "a shell": {`"`, `"`}, "JSON": {`"`, `",`[:1]}, "a word processor": {"“", "”"},
	"a chat": {"`", "`\n"}, "all of it": {"\ufeff \"' ", " '\" \r\n"},
}

func TestTrim(t *testing.T) {
	for who, texts := range around {
		for _, value := range []string{"SWMTKN-1-x", "/var/lib/my shoal", "", "it's", `a="b"`} {
			if got := Trim(texts[0] + value + texts[1]); got != value {
				t.Errorf("%s: %q, want %q", who, got, value)
			}
		}
	}
	if got := Key(" \"SWMTKN-1-\r\n  abc\u200b-def\" "); got != "SWMTKN-1-abc-def" {
		t.Errorf("a wrapped key: %q", got)
	}
}

func TestFields(t *testing.T) {
	type inner struct{ URL string }
	type outer struct {
		Addr   string
		List   []string
		CAs    []*inner
		Labels map[string]string
		none   *inner
	}
	got := outer{Addr: "a ", List: []string{"'b'"}, CAs: []*inner{{"c\r"}, nil}, Labels: map[string]string{"x": " "}}
	Fields(&got)
	want := outer{Addr: "a", List: []string{"b"}, CAs: []*inner{{"c"}, nil}, Labels: map[string]string{"x": " "}}
	if !reflect.DeepEqual(got, want) || got.none != nil {
		t.Errorf("%+v", got)
	}
}

func TestArguments(t *testing.T) {
	for _, tt := range []struct{ typed, lines, flags []string }{
		{nil, nil, nil},
		{[]string{"a", "b\r"}, []string{"a", "b"}, []string{"a", "b"}},
		{[]string{"a", "\r"}, []string{"a"}, []string{"a"}},
		{[]string{"a\r", ""}, []string{"a\r", ""}, []string{"a", ""}},
		{[]string{"—dns", "–-init='x y '", "-v"}, []string{"—dns", "–-init='x y '", "-v"},
			[]string{"--dns", "--init=x y", "-v"}},
	} {
		before := slices.Clone(tt.typed)
		if got := LineEnd(tt.typed); !slices.Equal(got, tt.lines) || !slices.Equal(tt.typed, before) {
			t.Errorf("LineEnd(%q) = %q", tt.typed, got)
		}
		if got := Flags(tt.typed); !slices.Equal(got, tt.flags) {
			t.Errorf("Flags(%q) = %q", tt.typed, got)
		}
	}
}

// utf16File returns the text as Windows saves "Unicode".
func utf16File(text string, order binary.AppendByteOrder) (raw []byte) {
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		raw = order.AppendUint16(raw, unit)
	}
	return raw
}

func TestFiles(t *testing.T) {
	const text = "{\"näme\": [\" x \", 12345678901234567890]}\n"
	for name, raw := range map[string][]byte{
		"plain": []byte(text), "mark": []byte("\ufeff" + text), "CRLF": []byte(strings.ReplaceAll(text, "\n", "\r\n")),
		"UTF-16LE": utf16File(text, binary.LittleEndian), "UTF-16BE": utf16File(text, binary.BigEndian),
	} {
		var got map[string][]any
		if err := JSON(raw, &got); err != nil || got["näme"][0] != "x" {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
	const block = "-----BEGIN X-----\nAAAA\n-----END X-----\n"
	for name, text := range map[string]string{
		"mark":     "\ufeff" + block,
		"old Mac":  strings.ReplaceAll(block, "\n", "\r"),
		"indented": "  " + strings.ReplaceAll(block, "\n", "\r\n  ") + "\n",
		"quoted":   `"` + strings.ReplaceAll(block, "\n", `\n`) + `"`,
	} {
		if got := strings.TrimSpace(string(PEM([]byte(text)))) + "\n"; got != block {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestJSONSaysWhatIsWrong(t *testing.T) {
	for text, want := range map[string]string{
		"{\n“a”: 1}":             `line 2: “ is not a valid JSON quote: use "`,
		"{\n\"a\": 1,\n}":        "line 3: JSON does not allow a comma before }: remove the comma",
		"{\n// hello\n\"a\": 1}": "line 2: JSON does not allow comments",
		"{\"a\":\u00a01}":        "line 1: unexpected character '\\u00a0'",
		"{\"a\" 1}":              "line 1: invalid character '1' after object key",
		"{} {}":                  "line 1: invalid character '{' after top-level value",
		"{":                      "unexpected end of JSON input",
	} {
		if err := JSON([]byte(text), new(any)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func TestJSONNamesACharacterOfAnyLength(t *testing.T) {
	const valid = `{"a": [true, -1.5e3, null], "b": {}}`
	for _, r := range "\x7fé\u200b€😀" {
		for at := 1; at <= len(valid); at++ {
			if strings.Count(valid[:at], `"`)%2 == 1 {
				continue // a string may contain the character
			}
			text, want := valid[:at]+string(r)+valid[at:], fmt.Sprintf("line 1: unexpected character %+q", r)
			if err := JSON([]byte(text), new(any)); err == nil || err.Error() != want {
				t.Errorf("%q: %v, want %s", text, err, want)
			}
		}
	}
}
