package lb

import (
	"context"
	"net/netip"
	"slices"
	"testing"
)

func TestNotes(t *testing.T) {
	var got []string
	ctx := WithDriftReport(context.Background(), func(d string) { got = append(got, d) })
	ReportDrift(ctx,
		Op{Kind: RemoveService, Service: Service{
			Frontend: Frontend{Addr: netip.MustParseAddr("10.0.1.2")}, Name: "web"}})
	ReportDrift(ctx, "replace table x")
	ReportDrift(context.Background(), "nobody listens")
	if want := []string{"remove service 10.0.1.2 (web)", "replace table x"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
