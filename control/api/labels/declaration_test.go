package labels

import "testing"

func TestDeclarationsAreComplete(t *testing.T) {
	for name, l := range byName {
		if l.Since < anyVersion {
			t.Errorf("%s has no Since: use the value of api.ProtocolVersion for a new label", name)
		}
		if l.parse == nil || (l.suffix == "") != (l.parseSuffixed == nil) {
			t.Errorf("%s lacks a parser", name)
		}
	}
}

func TestCheckDependsOnTheObject(t *testing.T) {
	for _, tt := range []struct {
		kind               Object
		label, value, want string
	}{
		{Node, Weight, "3", ""},
		{Node, Weight, "h1=3", `invalid weight "h1=3": use a number from 1 to 65535`},
		{Node, Drain, "later", `invalid value "later": use now, or remove the label`},
		{Swarm, DefaultDriver, "Bridge", ""},
		{Swarm, DefaultDriver, "host", `invalid value "host": use bridge or overlay`},
		{Config, Weight, "3", "unknown label: the only config label is shoal.rotate"},
		{Network, AllowTo, "any",
			"unknown label: the overlay network labels are shoal.allow.from and shoal.allow.mode"},
	} {
		got := ""
		if err := Check(tt.kind, tt.label, tt.value); err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%s=%s on a %s: got %q, want %q", tt.label, tt.value, tt.kind, got, tt.want)
		}
	}
}
