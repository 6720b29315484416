package csi

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"shoal/control/api"
	"shoal/control/api/validate"
)

// TestResultsStaySmall: drivers with long answers do not make the managers refuse the node's description.
func TestResultsStaySmall(t *testing.T) {
	s := New(Config{Dir: t.TempDir(), Changed: func() {}, Logger: slog.New(slog.DiscardHandler)})
	for i := range resultsMax {
		call := api.VolumeCall{Volume: fmt.Sprint(i), Action: api.VolumePublish}
		s.results[call] = api.VolumeResult{VolumeCall: call,
			Context: map[string]string{"x": strings.Repeat("x", 16<<10)}}
	}
	all := s.Results()
	raw, err := json.Marshal(all)
	if err != nil || len(all) == 0 || len(raw) > validate.ReportedObjectMax*3/4 {
		t.Errorf("%d results have %d bytes, %v", len(all), len(raw), err)
	}
}
