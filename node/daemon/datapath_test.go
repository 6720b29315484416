package daemon

import (
	"fmt"
	"strings"
	"testing"
)

func TestMeshReturnFlag(t *testing.T) {
	for _, row := range []struct {
		value    string
		programs bool
		want     string
	}{
		{"", false, "<nil>"}, {"entry", false, "<nil>"}, {"direct", true, "<nil>"},
		{"direct", false, "requires the ebpf data path"}, {"dsr", true, "use entry or direct"},
	} {
		if got := fmt.Sprint(checkMeshReturn(row.value, row.programs, "chosen")); !strings.Contains(got, row.want) {
			t.Errorf("%+v: %s", row, got)
		}
	}
}
