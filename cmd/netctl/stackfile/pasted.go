package stackfile

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
)

// pastedName stands for the file in errors.
const pastedName = "compose.yaml"

// LoadPasted reads a file from somebody who must not reach this machine: it opens no file, and knows no variable and no
// directory. It refuses what Load would leave out, since the reader of the older format opens files by itself.
func LoadPasted(ctx context.Context, name, text string) (*Stack, error) {
	content, err := plainText(pastedName, []byte(text))
	if err != nil {
		return nil, err
	}
	if strings.TrimSpace(string(content)) == "" { // compose-go opens a file that has no content
		return nil, fmt.Errorf("the file is empty: paste the Compose file of %s", name)
	}
	f := files{Source: Source{Name: name}, survey: &survey{sealed: true}, details: types.ConfigDetails{WorkingDir: "/",
		Environment: types.Mapping{}, ConfigFiles: []types.ConfigFile{{Filename: pastedName, Content: content}}}}
	if err := f.survey.measure(f.details); err != nil {
		return nil, err
	}
	stack, err := f.translated(ctx)
	if err != nil {
		return nil, err
	}
	if all := slices.Concat(stack.unsafe, stack.impossible); len(all) > 0 {
		return nil, refusal(all)
	}
	return stack, stack.readContents()
}

func notPasted(what, instead string) error {
	return finalf("%s: a pasted file cannot use local files or environment variables, so %s, or use netctl stack "+
		"deploy", what,
		instead)
}

// sealedModel merges a pasted file. The guards are on what compose-go has read: the survey may read YAML's rarer forms
// in another way.
func (f files) sealedModel(ctx context.Context) (mapping, error) {
	var variable string
	model, err := f.model(ctx, func(o *loader.Options) {
		o.SkipInclude, o.ResolvePaths, o.ResourceLoaders = true, false, []loader.ResourceLoader{noFiles{}}
		o.Interpolate.Substitute = func(text string, _ template.Mapping) (string, error) {
			return template.Substitute(text, func(name string) (string, bool) {
				variable = cmp.Or(variable, name)
				return "", true
			})
		}
	})
	if variable != "" {
		return nil, notPasted("${"+variable+"}", "replace the variable with its value (write $$ for a literal dollar "+
			"sign)")
	}
	if err != nil {
		return nil, err
	}
	return model, checkSealed(model)
}

// noFiles claims every file that extends names.
type noFiles struct{}

// Accept implements loader.ResourceLoader.
func (noFiles) Accept(string) bool { return true }

// Dir implements loader.ResourceLoader.
func (noFiles) Dir(string) string { return "" }

// Load implements loader.ResourceLoader.
func (noFiles) Load(_ context.Context, name string) (string, error) {
	return "", notPasted("extends: "+name, "copy the service into this file")
}

func checkSealed(model mapping) error {
	if model["include"] != nil {
		return notPasted("include", "copy the services into this file")
	}
	for _, name := range sorted(model.at("services")) {
		if err := checkSealedService("service "+name+": ", model.at("services", name)); err != nil {
			return err
		}
	}
	for _, section := range []string{"secrets", "configs"} {
		objects, _ := model[section].(map[string]any)
		for _, key := range sorted(objects) {
			instead := "create the secret first and declare it with external: true"
			if section == "configs" {
				instead = "put the text under the content key"
			}
			for _, source := range []string{"file", "environment"} {
				if mapping(objects).at(key)[source] != nil {
					return notPasted(section+"."+key+": "+source, instead)
				}
			}
		}
	}
	volumes, _ := model["volumes"].(map[string]any)
	for _, key := range sorted(volumes) {
		options, _ := mapping(volumes).at(key)["driver_opts"].(map[string]any)
		if device := mapping(options).text("device"); options["o"] == "bind" && !path.IsAbs(device) {
			return notPasted("volume "+key+": device "+device, "use an absolute path on the node")
		}
	}
	return nil
}

func checkSealedService(where string, m mapping) error {
	if m["env_file"] != nil {
		return notPasted(where+"env_file", "list the variables under environment")
	}
	if m["label_file"] != nil {
		return notPasted(where+"label_file", "list the labels under labels")
	}
	for _, v := range m.items("volumes") {
		if v.text("type") == types.VolumeTypeBind && !path.IsAbs(v.text("source")) {
			return notPasted(where+"volumes: "+v.text("source"), "use an absolute path on the node")
		}
	}
	pairs, _ := m["environment"].(map[string]any)
	for _, name := range sorted(pairs) {
		if pairs[name] == nil {
			return notPasted(where+"environment: "+name, "give the variable a value")
		}
	}
	list, _ := m["environment"].([]any)
	for _, item := range list {
		if pair := fmt.Sprint(item); !strings.Contains(pair, "=") {
			return notPasted(where+"environment: "+pair, "give the variable a value")
		}
	}
	return nil
}
