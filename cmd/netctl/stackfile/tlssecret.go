package stackfile

import (
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/control/api/labels"
)

// tlsSecretOf returns the name of the secret from which a service gets its certificate.
func tlsSecretOf(set map[string]string) (name string, has bool) {
	return strings.CutPrefix(labels.HTTPOf(set).TLS, labels.TLSSecret)
}

// tlsSecretKey returns the key of the project's secret that the service's label selects, by its key or by its name.
func tlsSecretKey(p *types.Project, service types.ServiceConfig) (key string, has bool) {
	if service.Deploy == nil {
		return "", false
	}
	name, has := tlsSecretOf(service.Deploy.Labels)
	if _, isKey := p.Secrets[name]; isKey || !has {
		return name, has
	}
	for _, key := range sorted(p.Secrets) {
		if strings.EqualFold(p.Secrets[key].Name, name) { // a project's name is the stack's name in lowercase
			return key, true
		}
	}
	return "", false
}

// nameTLSSecrets replaces a secret's key in a label if the secret has its own name. The managers know only that name.
func nameTLSSecrets(p *types.Project, top mapping) {
	for serviceName, service := range p.Services {
		key, has := tlsSecretKey(p, service)
		if !has {
			continue
		}
		if name := top.at("secrets", key).text("name"); name != "" && name != key {
			top.at("services", serviceName, "deploy", "labels")[labels.HTTPTLS] = labels.TLSSecret + name
		}
	}
}

// noteTLSSecret adds the secret that a service's label selects to the objects that the file does not create.
func (w *writer) noteTLSSecret(set map[string]string) {
	if name, has := tlsSecretOf(set); has && !slices.Contains(w.outside, "secret "+name) {
		w.outside = append(w.outside, "secret "+name)
	}
}
