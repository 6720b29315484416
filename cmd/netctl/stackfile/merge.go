package stackfile

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	oldloader "github.com/docker/cli/cli/compose/loader"
	oldtypes "github.com/docker/cli/cli/compose/types"
	"go.yaml.in/yaml/v4"
)

// Merge returns files as one, which Load reads as it reads them. It does not judge whether a stack can have all of it.
// Unless interpolate is set, the variables stay in the file.
func Merge(ctx context.Context, from Source, interpolate bool) (file []byte, notes []string, err error) {
	type merged struct {
		file  []byte
		notes []string
	}
	result, err := untilDone(ctx, func() (merged, error) {
		file, notes, err := merge(ctx, from, interpolate)
		return merged{file, notes}, err
	})
	return result.file, result.notes, err
}

func merge(ctx context.Context, from Source, interpolate bool) (file []byte, notes []string, err error) {
	f, err := from.read()
	if err != nil {
		return nil, nil, err
	}
	if !interpolate {
		file, err = f.mergeAsWritten(ctx)
		return file, nil, err
	}
	stack := newStack(f.Name)
	project, err := f.project(ctx, stack)
	if err != nil {
		if stack, err = f.fallBack(err); err != nil {
			return nil, nil, err
		}
		file, err = encodeOld(stack.Config, style{escaped: true})
		return file, stack.Notes, err
	}
	top, err := mappingOf(project)
	if err != nil {
		return nil, nil, err
	}
	for name, config := range project.Services {
		inOlderForms(top.at("services", name), config)
		shortenAddresses(top.at("services", name), config.Ports)
	}
	if top.takeEmpty(sections...); len(project.Models) > 0 {
		notes = append(notes, "models is not supported in a stack and was omitted: run the model server as a service")
	}
	if f.prescan.version != "" {
		top["version"] = f.prescan.version
	}
	file, err = style{escaped: true}.encode(top)
	return file, slices.Concat(notes, f.prescan.notes, f.prescan.unsafe, stack.impossible), err
}

// mergeAsWritten prefers the older format, because people give the result to docker stack deploy. That format
// cannot keep the address of a port.
func (f files) mergeAsWritten(ctx context.Context) ([]byte, error) {
	old, err := loadOld(f.details, func(o *oldloader.Options) { o.SkipInterpolation = true })
	if err == nil && len(f.prescan.oldLoses) == 0 {
		return encodeOld(old, style{})
	}
	f.details.Environment = types.Mapping{} // or compose-go would insert the values of secrets
	model, err := f.model(ctx, func(o *loader.Options) { o.SkipInterpolation, o.SkipNormalization = true, true })
	if err != nil {
		return nil, err
	}
	return style{}.encode(model)
}

func encodeOld(config *oldtypes.Config, s style) ([]byte, error) {
	text, err := yaml.Marshal(config)
	if err != nil {
		return nil, err
	}
	file, err := oldloader.ParseYAML(text)
	if err != nil {
		return nil, err
	}
	return s.encode(file)
}

// shortenAddresses writes ports with an address in the short form: docker stack deploy refuses the key host_ip.
func shortenAddresses(m mapping, ports []types.ServicePortConfig) {
	list, _ := m["ports"].([]any)
	for i, p := range ports {
		if p.HostIP != "" && p.Mode == "ingress" && p.Name+p.AppProtocol == "" {
			list[i] = fmt.Sprintf("%s:%d/%s", net.JoinHostPort(p.HostIP, p.Published), p.Target, p.Protocol)
		}
	}
}

// inOlderForms writes the keys of a service that both formats have so that docker stack deploy takes them too.
func inOlderForms(m mapping, config types.ServiceConfig) {
	m.take("profiles") // the service is in the file because its profile is on
	plain := len(config.DependsOn) > 0
	for name, d := range config.DependsOn {
		plain = plain && d.Condition == types.ServiceConditionStarted && d.Required &&
			(!d.Restart || linksTo(config, name))
	}
	if plain {
		m["depends_on"] = sorted(config.DependsOn)
	}
	for name, limit := range config.Ulimits {
		if limit.Single == 0 { // compose-go leaves a limit of 0 out
			m.at("ulimits")[name] = map[string]any{"soft": limit.Soft, "hard": limit.Hard}
		}
	}
	for _, port := range m.items("ports") {
		if number, err := strconv.Atoi(port.text("published")); err == nil {
			port["published"] = number
		}
	}
	for i, volume := range m.items("volumes") {
		if tmpfs := config.Volumes[i].Tmpfs; tmpfs != nil && tmpfs.Size != 0 {
			volume.at("tmpfs")["size"] = int64(tmpfs.Size)
		}
	}
	for i, ref := range m.items("secrets") {
		if mode := config.Secrets[i].Mode; mode != nil {
			ref["mode"] = int(*mode)
		}
		ref["target"] = strings.TrimPrefix(config.Secrets[i].Target, "/run/secrets/")
	}
	for i, ref := range m.items("configs") {
		if mode := config.Configs[i].Mode; mode != nil {
			ref["mode"] = int(*mode)
		}
	}
	deploy, _ := m["deploy"].(map[string]any)
	resources, _ := deploy["resources"].(map[string]any)
	for _, r := range resources {
		if r, _ := r.(map[string]any); r["cpus"] != nil {
			r["cpus"] = fmt.Sprint(r["cpus"])
		}
	}
}
