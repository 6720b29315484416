package netfilter

import (
	"os"
	"regexp"
	"strconv"
	"testing"
)

// The eBPF datapath defines its marks in bpf/maps.h, and cannot import this package. The test reads their values from
// the generated bindings.
func TestMarksMatchFastPath(t *testing.T) {
	bindings, err := os.ReadFile("../../overlay/fastpath/program_bpfel.go")
	if err != nil {
		t.Fatal(err)
	}
	inC := func(name string) uint64 {
		match := regexp.MustCompile(name + ` +\w+ = (\d+)`).FindSubmatch(bindings)
		if match == nil {
			t.Fatalf("the bindings do not define %s", name)
		}
		value, err := strconv.ParseUint(string(match[1]), 10, 32)
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
	for name, c := range map[string]struct{ inC, inGo uint64 }{
		"MarkClosedByClient": {inC("MARK_CLOSED_BY_CLIENT"), MarkClosedByClient},
		"MarkClosedByServer": {inC("MARK_CLOSED_BY_SERVER"), MarkClosedByServer},
		"MarkFastPath":       {inC("MARK_FAST_PATH_ORIGINAL") | inC("MARK_FAST_PATH_REPLY"), MarkFastPath},
		"DirectReturnBit":    {inC("DIRECT_RETURN_BIT"), DirectReturnBit},
	} {
		if c.inC != c.inGo {
			t.Errorf("%s is %#x in C and %#x in Go", name, c.inC, c.inGo)
		}
	}
}
