package labels

import (
	"slices"
	"testing"
)

func TestCanSharePort(t *testing.T) {
	mail, _ := Parse(map[string]string{Publish: "@mail,@backup"})
	for _, row := range []struct {
		name   string
		labels map[string]string
		names  []string
		shares bool
	}{
		{"all addresses", nil, nil, false},
		{"another address", map[string]string{Publish: "@web"}, []string{"web"}, true},
		{"a common address", map[string]string{Publish: "@web, @backup"}, []string{"backup", "web"}, false},
		{"also an interface", map[string]string{Publish: "@web,eth0"}, []string{"web"}, false},
		{"this port", map[string]string{Publish: "@mail", Publish + ".53/udp": "@dns"}, []string{"dns", "mail"}, true},
		{"another protocol", map[string]string{Publish + ".53/tcp": "@dns"}, []string{"dns"}, false},
		{"longer than an interface name", map[string]string{Publish: "@a-rather-long-name"},
			[]string{"a-rather-long-name"}, true},
	} {
		own, err := Parse(row.labels)
		if err != nil || !slices.Equal(own.FloatingNames(), row.names) {
			t.Errorf("%s: got the names %q and the error %v", row.name, own.FloatingNames(), err)
		}
		if own.CanSharePort(mail, 53, "udp") != row.shares || mail.CanSharePort(own, 53, "udp") != row.shares {
			t.Errorf("%s: CanSharePort is not %t", row.name, row.shares)
		}
	}
	for _, value := range []string{"@", "@web,@web", "@web,"} {
		if _, err := Parse(map[string]string{Publish: value}); err == nil {
			t.Errorf("%q is accepted", value)
		}
	}
}
