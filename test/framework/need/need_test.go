package need

import (
	"errors"
	"os"
	"testing"
)

// recorder records the first call that would end a test.
type recorder struct {
	testing.TB
	result string
}

func (r *recorder) Fatalf(string, ...any) { r.result = "failed" }

func (r *recorder) Skipf(string, ...any) {
	if r.result == "" {
		r.result = "skipped"
	}
}

func TestOnlyOptionalFeaturesMayBeMissing(t *testing.T) {
	for optional, want := range map[string]string{
		"unset": "skipped", "ipvs,nft-egress,": "skipped", "": "failed", "ipvs,nft": "failed",
	} {
		t.Setenv("SHOAL_OPTIONAL", optional)
		if optional == "unset" {
			if err := os.Unsetenv("SHOAL_OPTIONAL"); err != nil {
				t.Fatal(err)
			}
		}
		r := &recorder{TB: t}
		Feature(r, "root", nil)
		if r.result != "" {
			t.Errorf("with %q, a test that has its feature %s", optional, r.result)
		}
		Feature(r, "nft-egress", errors.New("the probe failed"))
		if r.result != want {
			t.Errorf("with %q, the test %s, want %s", optional, r.result, want)
		}
	}
}
