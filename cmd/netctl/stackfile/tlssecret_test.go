package stackfile

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestSecretOfATLSLabelIsDeployed(t *testing.T) {
	for _, c := range []struct{ label, secret, want string }{
		{"cert", "{file: base.yml}", "cert"},
		{"cert", "{external: true}", "cert"},
		{"cert", "{file: base.yml, name: 'cert-${TAG}'}", "cert-7"},
		{"cert-7", "{file: base.yml, name: 'cert-${TAG}'}", "cert-7"},
	} {
		s, err := load(t, beside(fmt.Sprintf(
			"deploy: {labels: {shoal.http.host: a.example, shoal.http.tls: 'secret:%s'}}", c.label))+
			"secrets: {cert: "+c.secret+", other: {file: base.yml}}")
		if err != nil {
			t.Fatal(err)
		}
		notes := strings.Join(s.Notes, "\n")
		if got := sorted(s.Config.Secrets); !slices.Equal(got, []string{"cert"}) || strings.Contains(notes, "cert") {
			t.Errorf("%+v: the stack has the secrets %v and the notes %q", c, got, notes)
		}
		if got := requests(t, s); !strings.Contains(got, `"shoal.http.tls":"secret:`+c.want+`"`) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
