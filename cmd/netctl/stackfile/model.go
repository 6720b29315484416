package stackfile

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
)

// This file merges the Compose files with compose-go.

// model merges the files.
func (f files) model(ctx context.Context, option func(*loader.Options)) (_ mapping, err error) {
	defer explainPanic(&err)
	inserted, normalized := f.meter(), false
	model, err := loader.LoadModelWithContext(ctx, f.details, func(o *loader.Options) {
		o.SetProjectName(f.projectName(), true)
		o.MaxNodeVisits = valuesMax // the default is lower than the documented limit
		o.Interpolate.Substitute = func(text string, lookup template.Mapping) (string, error) {
			return template.Substitute(text, f.prescan.private.recording(inserted.of(lookup)))
		}
		option(o)
		normalized, o.SkipNormalization = !o.SkipNormalization, true
	})
	if err == nil {
		err = checkNoExtraContainers(model)
	}
	if err == nil && normalized {
		model, err = f.normalize(model)
	}
	if err != nil {
		err = fmt.Errorf("%w%s", explainUnknownKey(err, f.prescan.services), f.prescan.hint)
	}
	return model, cmp.Or(inserted.check("the Compose files"), err)
}

// normalize adds the defaults of Compose. It hides the deploy sections meanwhile, because compose-go would copy
// deploy.restart_policy to restart, and the service would then seem to set both keys.
func (f files) normalize(model mapping) (mapping, error) {
	services, _ := model["services"].(map[string]any)
	for name := range services {
		if m := mapping(services).at(name); m["deploy"] != nil {
			deploy := m["deploy"]
			m.take("deploy")
			defer func() { m["deploy"] = deploy }()
		}
	}
	model["name"] = f.projectName()
	return loader.Normalize(model, f.details.Environment)
}

// checkNoExtraContainers rejects the keys that describe containers other than those of services. Those containers can
// name files and ports, which the prescan and checkSealed check only for services.
func checkNoExtraContainers(file mapping) error {
	if file["jobs"] != nil {
		return finalf("jobs is not supported: declare each job as a service with deploy.mode: replicated-job")
	}
	services, _ := file["services"].(map[string]any)
	for _, name := range sorted(services) {
		if m, _ := services[name].(map[string]any); m["pre_start"] != nil {
			return finalf("service %s: pre_start is not supported: declare each step as a service, and wait for it "+
				"with depends_on and condition: service_completed_successfully", name)
		}
	}
	return nil
}

// explainUnknownKey reports an unknown key of a service like any other unknown key. The schema's own error for it is
// "services.web.imgae false schema". Both the service's name and the key can contain dots.
func explainUnknownKey(err error, services []string) error {
	path, unknown := strings.CutSuffix(err.Error(), " false schema")
	if !unknown {
		return err
	}
	var service, key string
	file, path, _ := strings.Cut(path, ": services.")
	for _, name := range services {
		if rest, found := strings.CutPrefix(path, name+"."); found && len(name) > len(service) {
			service, key = name, rest
		}
	}
	if service == "" {
		return err
	}
	return fmt.Errorf("%s: services.%s additional properties '%s' not allowed", file, service, key)
}
