package logfile

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// This file encodes and decodes log lines without reflection, which would take most of the time of writing and reading
// a log. The results are identical to those of encoding/json.

// The fixed parts of a line.
const (
	logKey    = `{"log":"`
	streamKey = `","stream":"`
	attrsKey  = `,"attrs":`
	timeKey   = `,"time":`
	lineEnd   = "}\n"
)

// shortEscapes[i] follows a backslash to represent the character shortEscaped[i].
const shortEscaped, shortEscapes = "\n\"\\\t\r\b\f", `n"\trbf`

// verbatim reports for each byte whether it is an ASCII character that encoding/json does not escape.
var verbatim = func() (table [256]bool) {
	for c := ' '; c < utf8.RuneSelf; c++ {
		table[c] = !strings.ContainsRune(`"\<>&`, c)
	}
	return table
}()

// verbatimPrefix returns the number of bytes at the start of text that are verbatim.
func verbatimPrefix(text []byte) int {
	for i, c := range text {
		if !verbatim[c] {
			return i
		}
	}
	return len(text)
}

// encodeAttrs returns the attributes as a JSON object, or nil if there are none.
func encodeAttrs(attrs map[string]string) []byte {
	if len(attrs) == 0 {
		return nil
	}
	encoded, _ := json.Marshal(attrs) // a map of strings cannot fail
	return encoded
}

// appendLine appends one line of a log file to dst. attrs is a result of encodeAttrs.
func appendLine(dst, text []byte, stream string, attrs []byte, at time.Time) []byte {
	dst = appendEscaped(append(dst, logKey...), text)
	dst = append(appendEscaped(append(dst, streamKey...), []byte(stream)), '"')
	if attrs != nil {
		dst = append(append(dst, attrsKey...), attrs...)
	}
	dst = at.AppendFormat(append(dst, timeKey+`"`...), time.RFC3339Nano)
	return append(dst, `"`+lineEnd...)
}

// appendEscaped appends text as the content of a JSON string. Invalid UTF-8 becomes the replacement character.
func appendEscaped(dst, text []byte) []byte {
	const hex = "0123456789abcdef"
	for {
		n := verbatimPrefix(text)
		dst, text = append(dst, text[:n]...), text[n:]
		if len(text) == 0 {
			return dst
		}
		r, size := utf8.DecodeRune(text)
		switch short := strings.IndexByte(shortEscaped, text[0]); {
		case short >= 0:
			dst = append(dst, '\\', shortEscapes[short])
		case r < utf8.RuneSelf, r == '\u2028', r == '\u2029':
			dst = append(dst, '\\', 'u', hex[r>>12], hex[r>>8&15], hex[r>>4&15], hex[r&15])
		default:
			dst = utf8.AppendRune(dst, r)
		}
		text = text[size:]
	}
}

// decoder decodes the lines of a log file.
type decoder struct {
	text []byte // reused for each line
}

// decode decodes a line, including its newline.
func (d *decoder) decode(line []byte) (Entry, error) {
	if e, ok := d.decodeCommon(line); ok {
		return e, nil
	}
	var e Entry
	err := json.Unmarshal(line, &e)
	return e, err
}

// decodeCommon decodes a line that appendLine wrote without attributes. It returns false for any other line.
func (d *decoder) decodeCommon(line []byte) (e Entry, ok bool) {
	if line, ok = bytes.CutPrefix(line, []byte(logKey)); !ok {
		return e, false
	}
	line = d.unescape(line)
	if rest, found := bytes.CutPrefix(line, []byte(streamKey+`stdout"`+timeKey+`"`)); found {
		e.Stream, line = "stdout", rest
	} else if rest, found := bytes.CutPrefix(line, []byte(streamKey+`stderr"`+timeKey+`"`)); found {
		e.Stream, line = "stderr", rest
	} else {
		return e, false
	}
	if line, ok = bytes.CutSuffix(line, []byte(`"`+lineEnd)); !ok || e.Time.UnmarshalText(line) != nil {
		return e, false
	}
	e.Log = string(d.text)
	return e, true
}

// unescape decodes the content of a JSON string into d.text. It returns the rest of the line, which starts with the
// closing quote unless the string contains something that appendEscaped does not write.
func (d *decoder) unescape(line []byte) (rest []byte) {
	d.text = d.text[:0]
	for {
		n := verbatimPrefix(line)
		d.text, line = append(d.text, line[:n]...), line[n:]
		r, size := decodeCharacter(line)
		if size == 0 {
			return line
		}
		d.text, line = utf8.AppendRune(d.text, r), line[size:]
	}
}

// decodeCharacter decodes the escape sequence or multibyte character at the start of p. Without either, size is 0.
func decodeCharacter(p []byte) (r rune, size int) {
	if len(p) < 2 {
		return 0, 0
	}
	if p[0] != '\\' {
		if r, size = utf8.DecodeRune(p); size == 1 {
			return 0, 0
		}
		return r, size
	}
	if short := strings.IndexByte(shortEscapes, p[1]); short >= 0 {
		return rune(shortEscaped[short]), 2
	}
	const long = len(`\u0000`)
	if p[1] != 'u' || len(p) < long {
		return 0, 0
	}
	code, err := strconv.ParseUint(string(p[2:long]), 16, 16)
	if err != nil || !utf8.ValidRune(rune(code)) { // half of a surrogate pair is not valid
		return 0, 0
	}
	return rune(code), long
}
