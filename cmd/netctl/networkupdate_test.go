package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestNetworkUpdateFlags(t *testing.T) {
	for _, tt := range []struct {
		add, remove []string
		want        string
	}{
		{[]string{"shoal.allow.from=\"stack, proxy/*\"\r"}, []string{"shoal.allow.mode\r"},
			"{map[shoal.allow.from:stack, proxy/*] [shoal.allow.mode]} <nil>"},
		{[]string{"shoal.allow.from"}, nil, "use KEY=VALUE"},
		{[]string{"shoal.allow.from=a", "shoal.allow.from=b"}, nil, "specified twice"},
		{nil, nil, "specify --label-add or --label-rm"},
	} {
		if got := fmt.Sprint(networkUpdateOf(tt.add, tt.remove)); !strings.Contains(got, tt.want) {
			t.Errorf("%q, %q: got %s, want %s", tt.add, tt.remove, got, tt.want)
		}
	}
}
