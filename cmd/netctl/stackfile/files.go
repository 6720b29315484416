package stackfile

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/docker/cli/pkg/kvfile"

	"shoal/internal/input"
)

// This file reads single files, as people save them.

const (
	// composeBytesMax bounds one Compose file.
	composeBytesMax = 16 << 20
	// smallBytesMax bounds a file of variables or labels, a secret and a config. Managers store no larger object.
	smallBytesMax = 1 << 20
)

// asSaved is the format that Load gives each env_file without one, so that parseVariables reads it.
const asSaved = "as saved"

// compose-go finds the parsers for env_file in a global table only.
func init() {
	dotenv.RegisterFormat(asSaved, parseVariables)
	dotenv.RegisterFormat("raw", parseRawVariables)
}

// finalError is a refusal that holds however the files are read, so Load does not try the older format.
type finalError struct{ error }

func finalf(format string, args ...any) error { return finalError{fmt.Errorf(format, args...)} }

// readAtMost reads up to limit bytes, a whole number of MiB, and refuses more.
func readAtMost(from io.Reader, name string, limit int) ([]byte, error) {
	raw, err := io.ReadAll(io.LimitReader(from, int64(limit)+1))
	if len(raw) > limit {
		return nil, finalf("%s is larger than %d MiB: split it, or put the data into an image or a volume", name,
			limit>>20)
	}
	return raw, err
}

func readFile(name string, limit int) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	raw, err := readAtMost(f, name, limit)
	return raw, cmp.Or(err, f.Close())
}

// plainText returns a file as UTF-8 with the line ends of Unix. Comments may have any encoding.
func plainText(name string, raw []byte) ([]byte, error) {
	text := []byte(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(input.File(raw))))
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, finalf("%s contains NUL bytes, and may be UTF-16 or UTF-32: save it as UTF-8",
			name)
	}
	number := 0
	for line := range bytes.Lines(text) {
		if number++; !utf8.Valid(line) && !bytes.HasPrefix(bytes.TrimSpace(line), []byte("#")) {
			return nil, finalf("%s: line %d is not valid UTF-8: save the file as UTF-8", name, number)
		}
	}
	return text, nil
}

// leftovers are what a file keeps of the page or editor that it was copied from, and YAML does not read as it looks.
var leftovers = map[string]*regexp.Regexp{
	"is indented with a tab: use spaces":        regexp.MustCompile(`(?m)^ *\t`),
	"has a no-break space: use plain spaces":    regexp.MustCompile(`(?m)^ *(-|[\w.-]+:)? *\x{a0}`),
	"is a Markdown code fence: delete the line": regexp.MustCompile("(?m)^```"),
}

// pasted names a line with a leftover, as the second half of an error, or nothing.
func pasted(name string, text []byte) string {
	for _, what := range sorted(leftovers) {
		if at := leftovers[what].FindIndex(text); at != nil {
			line := bytes.Count(text[:at[0]], []byte("\n")) + 1
			return fmt.Sprintf("; line %d of %s %s", line, filepath.Base(name), what)
		}
	}
	return ""
}

func readVariables(from io.Reader, name string) ([]byte, error) {
	raw, err := readAtMost(from, name, smallBytesMax)
	if err != nil {
		return nil, err
	}
	return plainText(name, raw)
}

// parseVariables adds the variables of a file to vars. It bounds what $NAME inserts, since each line can double that.
func parseVariables(from io.Reader, name string, vars map[string]string, lookup func(string) (string, bool)) error {
	text, err := readVariables(from, name)
	if err != nil {
		return err
	}
	if err := checkRescanned(name, rescanned(string(text))); err != nil {
		return err
	}
	inserted := meter{limit: smallBytesMax}
	// compose-go misreads a last line that has a name only and no end.
	err = dotenv.ParseWithFormat(bytes.NewReader(append(text, '\n')), name, vars,
		inserted.of(func(key string) (value string, set bool) {
			if value, set = lookup(key); !set {
				value, set = vars[key]
			}
			return value, set
		}), dotenv.DotEnv)
	return cmp.Or(inserted.check(name), err)
}

// parseRawVariables reads the format raw, in which quotes and $ are part of the values.
func parseRawVariables(from io.Reader, name string, vars map[string]string, lookup func(string) (string, bool)) error {
	text, err := readVariables(from, name)
	if err != nil {
		return err
	}
	lines, err := kvfile.ParseFromReader(bytes.NewReader(text), lookup)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	for _, line := range lines {
		key, value, _ := strings.Cut(line, "=")
		vars[key] = value
	}
	return nil
}

// meter counts the bytes that variables insert.
type meter struct {
	used, limit int
	// copies is how many more times each value may be copied later.
	copies int
}

// of returns a look-up that counts. Beyond the limit it inserts nothing, and check fails.
func (m *meter) of(lookup func(string) (string, bool)) func(string) (string, bool) {
	return func(key string) (string, bool) {
		value, set := lookup(key)
		if m.used += len(value) * (1 + m.copies); m.used > m.limit {
			return "", true
		}
		return value, set
	}
}

func (m *meter) check(name string) error {
	if m.used > m.limit {
		return finalf("variable substitution inserts more than %d MiB into %s: move large values to configs",
			m.limit>>20, name)
	}
	return nil
}
