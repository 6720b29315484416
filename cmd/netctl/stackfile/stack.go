package stackfile

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	oldloader "github.com/docker/cli/cli/compose/loader"
	oldtypes "github.com/docker/cli/cli/compose/types"
	"github.com/docker/docker/api/types/swarm"
)

// Stack is what is to be deployed.
type Stack struct {
	// Config has all that docker stack deploy knows.
	Config *oldtypes.Config
	// Notes tell the user what is done in another way than the files say.
	Notes []string

	impossible []string
	// amendments has the rest for services, contents that of secrets and configs without a file, and withIPv6 that of
	// networks; all by the key or the name that they have in the files.
	amendments map[string][]func(*swarm.ServiceSpec)
	contents   map[string]map[string][]byte // by section first
	withIPv6   map[string]bool
}

func (s *Stack) refusal() error {
	return errors.New("nothing is deployed, because a stack cannot have this:\n  " + strings.Join(s.impossible, "\n  "))
}

// mapping is a part of a file. translate changes that of the Compose specification until it has the older format.
type mapping map[string]any

// at returns the mapping below keys, and makes it if it is missing.
func (m mapping) at(keys ...string) mapping {
	for _, key := range keys {
		if _, is := m[key].(map[string]any); !is {
			m[key] = map[string]any{}
		}
		m = m[key].(map[string]any)
	}
	return m
}

// take removes keys, and reports whether any was there.
func (m mapping) take(keys ...string) (had bool) {
	for _, key := range keys {
		_, has := m[key]
		had = had || has
		delete(m, key)
	}
	return had
}

// setDefault sets a key unless it has a value.
func (m mapping) setDefault(key string, value any) {
	if m[key] == nil {
		m[key] = value
	}
}

// items returns the mappings in the list of a key.
func (m mapping) items(key string) (out []mapping) {
	list, _ := m[key].([]any)
	for _, item := range list {
		if item, is := item.(map[string]any); is {
			out = append(out, item)
		}
	}
	return out
}

func sorted[T any](m map[string]T) []string { return slices.Sorted(maps.Keys(m)) }

func splitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

func translate(p *types.Project) (*Stack, error) {
	text, err := p.MarshalYAML()
	if err != nil {
		return nil, err
	}
	file, err := oldloader.ParseYAML(text)
	if err != nil {
		return nil, err
	}
	s := &Stack{amendments: map[string][]func(*swarm.ServiceSpec){}, contents: map[string]map[string][]byte{},
		withIPv6: map[string]bool{}}
	top := mapping(file)
	top.take("name")
	if top.take("models") {
		s.impossible = append(s.impossible, "models: run the model's server as a service")
	}
	for _, section := range []string{"networks", "volumes", "secrets", "configs"} {
		for key := range top.at(section) {
			if m := top.at(section, key); m["name"] == p.Name+"_"+key && m["external"] == nil {
				m.take("name") // the stack's name may have letters that a project's has not
			}
		}
	}
	s.translateNetworks(p, top.at("networks"))
	for key, secret := range p.Secrets {
		s.translateContent(top, "secrets", key, types.FileObjectConfig(secret))
	}
	for key, config := range p.Configs {
		s.translateContent(top, "configs", key, types.FileObjectConfig(config))
	}
	for _, name := range sorted(p.Services) {
		one := service{Stack: s, project: p, top: top, config: p.Services[name], mapping: top.at("services", name)}
		one.translate()
	}
	s.Config, err = oldloader.Load(oldtypes.ConfigDetails{
		WorkingDir: p.WorkingDir, ConfigFiles: []oldtypes.ConfigFile{{Config: file}},
	}, func(o *oldloader.Options) { o.SkipInterpolation = true })
	if err != nil {
		return nil, fmt.Errorf("a stack cannot have this, so leave it out: %w", err)
	}
	return s, nil
}

func (s *Stack) translateNetworks(p *types.Project, networks mapping) {
	for _, key := range sorted(p.Networks) {
		n, m := p.Networks[key], networks.at(key)
		if n.Driver == "bridge" {
			m.take("driver")
			s.Notes = append(s.Notes, "network "+key+": it is an overlay in place of a bridge, so it spans the nodes")
		}
		if m.take("enable_ipv6") && *n.EnableIPv6 {
			s.withIPv6[nameIn(m, key)] = true
		}
		if len(m.at("ipam")) == 0 {
			m.take("ipam")
		}
	}
}

// nameIn returns the name that a file gives an object, or else its key.
func nameIn(m mapping, key string) string {
	if name, has := m["name"].(string); has {
		return name
	}
	return key
}

// translateContent keeps what a secret or config has from the file itself or from a variable. It is written to no disk.
func (s *Stack) translateContent(top mapping, section, key string, o types.FileObjectConfig) {
	if m := top.at(section, key); m.take("content", "environment") {
		if s.contents[section] == nil {
			s.contents[section] = map[string][]byte{}
		}
		if o.Content == "" {
			s.impossible = append(s.impossible, fmt.Sprintf("%s.%s is empty: set the variable %s", section, key,
				o.Environment))
		}
		m["file"], s.contents[section][nameIn(m, key)] = os.DevNull, []byte(o.Content)
	}
}
