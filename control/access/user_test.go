package access

import (
	"strings"
	"testing"
	"time"

	"shoal/control/api"
)

func TestCheckUser(t *testing.T) {
	now := time.Unix(1e9, 0)
	for want, edit := range map[string]func(*api.UserSpec){
		"":                        func(*api.UserSpec) {},
		"is no name":              func(u *api.UserSpec) { u.Name = "certificate:ci" },
		"choose another name":     func(u *api.UserSpec) { u.Name = Root },
		"expired already":         func(u *api.UserSpec) { u.Expires = now },
		"either a Certificate":    func(u *api.UserSpec) { u.Certificate = []byte{1} },
		"hexadecimal":             func(u *api.UserSpec) { u.TokenDigest = "the token itself" },
		"proxy needs":             func(u *api.UserSpec) { u.Role = api.RoleProxy },
		"do not limit the role":   func(u *api.UserSpec) { u.Role = api.RoleReader },
		"unknown role":            func(u *api.UserSpec) { u.Role = "" },
		"needs a stack":           func(u *api.UserSpec) { u.Stacks = nil },
		`stack "" cannot`:         func(u *api.UserSpec) { u.Stacks = []string{""} },
		`stack "a_b" cannot`:      func(u *api.UserSpec) { u.Stacks = []string{"a_b"} },
		"at most 100":             func(u *api.UserSpec) { u.Stacks = make([]string, 101) },
		"name an overlay network": func(u *api.UserSpec) { u.Networks = []string{"host"} },
	} {
		u := api.UserSpec{Name: "anna@example.org", Role: api.RoleDeployer, Stacks: []string{"shop"},
			Networks: []string{"edge_public"}, Expires: now.Add(time.Hour), TokenDigest: api.TokenDigest("x")}
		edit(&u)
		err := CheckUser(&u, now)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
