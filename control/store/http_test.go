package store

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// site returns the service STACK_NAME with labels such as "host=a.example", which get the prefix shoal.http.
func site(name string, settings ...string) *api.Service {
	s := service(name, name)
	stack, _, _ := strings.Cut(name, "_")
	s.Spec.Labels = map[string]string{api.LabelStack: stack}
	for _, setting := range settings {
		label, value, _ := strings.Cut(setting, "=")
		s.Spec.Labels["shoal.http."+label] = value
	}
	return s
}

func TestHostNameOwnership(t *testing.T) {
	const foreign = "used by a service outside this stack"
	for name, c := range map[string]struct {
		next *api.Service
		want string
	}{
		"other stack, other name":     {site("bank_web", "host=b.a.example"), ""},
		"other stack, other spelling": {site("bank_web", "host=A.example."), foreign},
		"other stack, other path":     {site("bank_web", "host=a.example/bank"), foreign},
		"other stack, weight":         {site("bank_web", "host=a.example", "weight=50"), foreign},
		"other stack, its redirect":   {site("bank_web", "host=www.a.example"), foreign},
		"other stack, as a redirect":  {site("bank_web", "host=b.example", "redirect=a.example"), foreign},
		"no stack":                    {site("_web", "host=a.example/x"), foreign},
		"other path":                  {site("shop_api", "host=a.example/api"), ""},
		"same route":                  {site("shop_api", "host.81=a.example"), "already routed to service shop_web"},
		"same route by weight":        {site("shop_new", "host=a.example", "weight=5", "redirect=www.a.example"), ""},
		"route on a redirect":         {site("shop_api", "host=www.a.example/api"), "already a redirect"},
		"redirect on a route":         {site("shop_api", "host=b.example", "redirect=a.example"), "cannot redirect"},
		"redirect to two names":       {site("shop_b", "host=b.example", "redirect=www.a.example"), "cannot redirect"},
	} {
		f, owner := newFixture(t), site("shop_web", "host=a.example", "redirect=www.a.example")
		f.do(api.Create(owner))
		err := f.try(api.Create(c.next))
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
		if c.want == foreign && err != nil && strings.Contains(err.Error(), "shop") {
			t.Errorf("%s: the error names another stack: %v", name, err)
		}
		if err != nil {
			f.do(api.Delete(f.View().Service(owner.ID)), api.Create(c.next))
		}
	}
}

func TestHostNameKeepsTheIngressNetwork(t *testing.T) {
	f := newFixture(t)
	f.do(api.Create(ingress("in", "ingress")), api.Create(site("shop_web", "host=a.example")))
	f.refuses(api.Invalid, "ingress network cannot be removed because service shop_web depends on it",
		api.Delete(f.View().Network("in")))
}

func TestTLSSecretLookup(t *testing.T) {
	f := newFixture(t)
	owners := map[string]string{"cert": "", "shop_cert": "shop", "shop_db_cert": "shop", "bank_cert": ""}
	for name, stack := range owners {
		spec := swarm.SecretSpec{Data: []byte("x")}
		spec.Name, spec.Labels = name, map[string]string{api.LabelStack: stack}
		f.do(api.Create(api.NewFileObject(api.KindSecret, name, spec, api.FileVersion{})))
	}
	selected := map[string]string{"shop": "shop_cert", "bank": "bank_cert", "shop_db": "cert", "": "cert"}
	for stack, want := range selected {
		if got := f.View().TLSSecret(stack, "secret:cert"); got == nil || got.ObjectName() != want {
			t.Errorf("stack %q: got %v, want %s", stack, got, want)
		}
	}
	if got := f.View().TLSSecret("shop", "secret:missing"); got != nil {
		t.Errorf("found %v", got)
	}
}
