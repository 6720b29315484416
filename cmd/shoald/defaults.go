package main

import (
	"bytes"
	"fmt"
	"os"

	"shoal/internal/input"
)

// defaultsFile has the flags with which systemd starts shoald.
const defaultsFile = "/etc/default/shoald"

// checkDefaults refuses to start under systemd without flags that the user has set. Of a file that begins with a byte
// order mark, systemd ignores the first line, or all lines if it is UTF-16, and does not say so.
func checkDefaults(path string) error {
	if os.Getenv("INVOCATION_ID") == "" { // not started by systemd
		return nil
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil // without the file, there are no flags
	}
	text := input.File(raw)
	marked := len(text) < len(raw)
	inUTF8 := bytes.HasSuffix(raw, text)
	if !marked || inUTF8 && bytes.HasPrefix(text, []byte("#")) {
		return nil
	}
	return fmt.Errorf("%s begins with a byte order mark, so systemd ignores the flags in it: save it as UTF-8 "+
		"without a byte order mark", path)
}
