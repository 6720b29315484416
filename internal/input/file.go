package input

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// File returns the text of a file as UTF-8 without a byte order mark. Editors and shells of Windows also save UTF-16,
// with such a mark.
func File(raw []byte) []byte {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(raw, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(raw, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	default:
		return bytes.TrimPrefix(raw, []byte("\xef\xbb\xbf"))
	}
	var units []uint16
	for raw = raw[2:]; len(raw) >= 2; raw = raw[2:] {
		units = append(units, order.Uint16(raw))
	}
	if len(raw) > 0 { // half a character
		units = append(units, utf8.RuneError)
	}
	return []byte(string(utf16.Decode(units)))
}

// PEM returns the text of a file with certificates or keys so that encoding/pem finds them: without what File takes
// away, with no white space around the lines, and with the line breaks that JSON or an environment file spelled \n.
func PEM(raw []byte) []byte {
	var out []byte
	text := strings.NewReplacer(`\r`, "", `\n`, "\n", "\r\n", "\n", "\r", "\n").Replace(string(File(raw)))
	for line := range strings.Lines(Trim(text)) {
		out = append(append(out, Trim(line)...), '\n')
	}
	return out
}

// JSON decodes the text of a file into v, with Trim for every text in it. If it is no JSON, the error names the line
// and the character.
func JSON(raw []byte, v any) error {
	raw = File(raw)
	var values any
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.UseNumber()
	err := json.Unmarshal(raw, new(json.RawMessage)) // finds what follows the value, too
	if err == nil {
		err = dec.Decode(&values)
	}
	if err != nil {
		return located(raw, err)
	}
	clean, err := json.Marshal(trimValues(values))
	if err != nil {
		return err
	}
	return json.Unmarshal(clean, v)
}

func trimValues(value any) any {
	switch value := value.(type) {
	case string:
		return Trim(value)
	case []any:
		for i := range value {
			value[i] = trimValues(value[i])
		}
	case map[string]any:
		for key := range value {
			value[key] = trimValues(value[key])
		}
	}
	return value
}

// located adds to an error of encoding/json where it is, and what people see there.
func located(raw []byte, err error) error {
	var syntax *json.SyntaxError
	if !errors.As(err, &syntax) || syntax.Offset < 1 || syntax.Offset > int64(len(raw)) {
		return err
	}
	r, size := utf8.DecodeLastRune(raw[:syntax.Offset]) // the offset follows the unexpected character
	before := raw[:int(syntax.Offset)-size]
	line := bytes.Count(before, []byte("\n")) + 1
	switch {
	case strings.ContainsRune("“”„‘’«»'", r):
		return fmt.Errorf(`line %d: %c is not a valid JSON quote: use "`, line, r)
	case r == '/' || r == '#':
		return fmt.Errorf("line %d: JSON does not allow comments: remove the comment", line)
	case (r == '}' || r == ']') && bytes.HasSuffix(bytes.TrimSpace(before), []byte(",")):
		return fmt.Errorf("line %d: JSON does not allow a comma before %c: remove the comma", line, r)
	case r > '~' || invisible(r):
		return fmt.Errorf("line %d: unexpected character %+q", line, r)
	}
	return fmt.Errorf("line %d: %w", line, err)
}
