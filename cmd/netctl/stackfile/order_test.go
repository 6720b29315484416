package stackfile

import (
	"fmt"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
)

// TestServicesAreDeployedInAnyOrder uses services that each need their predecessor, and the invalid service x.
func TestServicesAreDeployedInAnyOrder(t *testing.T) {
	for order, wantErr := range map[string]string{
		"abc": "<nil>", "cba": "<nil>", "bca": "<nil>", "cab": "<nil>", "bac": "<nil>",
		"xcba": "service x: needs w", "cbax": "needs w",
	} {
		p, deployed := &postponed{remaining: len(order)}, "`"
		var err error
		for _, name := range order {
			if err != nil {
				t.Fatalf("%s: the deployment stopped before %c: %v", order, name, err)
			}
			err = p.send(string(name), func() error {
				if !strings.ContainsRune(deployed, name-1) {
					return errdefs.ErrInvalidArgument.WithMessage("needs " + string(name-1))
				}
				deployed += string(name)
				return nil
			})
		}
		if fmt.Sprint(err) != wantErr || deployed != "`abc" {
			t.Errorf("%s: deployed %s with the error %v, want abc and %s", order, deployed[1:], err, wantErr)
		}
	}
}

func TestOtherErrorsStopTheDeployment(t *testing.T) {
	p := &postponed{remaining: 2}
	if err := p.send("a", func() error { return errdefs.ErrUnavailable }); !errdefs.IsUnavailable(err) {
		t.Errorf("got %v", err)
	}
}
