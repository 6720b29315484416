package stackfile

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	oldloader "github.com/docker/cli/cli/compose/loader"
	oldtypes "github.com/docker/cli/cli/compose/types"
	"github.com/moby/moby/api/types/swarm"

	"shoal/cmd/netctl/client"
	"shoal/control/api/labels"
)

// Stack is what is to be deployed.
type Stack struct {
	// Config has all that docker stack deploy knows.
	Config *oldtypes.Config
	// Notes tell the user what is done in another way than the files say.
	Notes []string
	// ConfirmedLosses names the losses of data that the user accepts. RenewAnonymous replaces anonymous volumes.
	ConfirmedLosses []string
	RenewAnonymous  bool
	// Recreate replaces the tasks of unchanged services. Like RenewAnonymous, it skips mere dependencies.
	Recreate bool
	// Ask returns the user's reply to a yes-or-no question of PlanMounts. If it is nil, PlanMounts warns instead.
	Ask func(question string) bool
	// AllowedUploads lists absolute paths that are uploaded without a question, although an ignore file lists them.
	AllowedUploads []string

	name                  string
	projectMode, implicit bool
	// named contains the keys of Source.Services. declared contains the keys of all services, for Source.Compose.
	named, declared []string
	// relatedBinds belong to services that are not selected, and affect the decisions about binds.
	relatedBinds []relativeBind
	// parserErr is the error of the Compose parser, if the legacy parser has read the files instead.
	parserErr error
	// projectDir is empty unless the stack can have relative binds. A pasted stack must not read local files.
	projectDir string
	binds      []relativeBind
	pasted     bool
	// contentFiles lists the local files of secrets, configs and variables in project mode.
	contentFiles []string
	// overrides lists the Compose files after the first file, unless the user has named them.
	overrides []types.ConfigFile
	private   privateValues
	// impossible and unsafe describe the keys that a stack cannot have. Leaving out an unsafe key would widen access.
	impossible, unsafe []string
	// amendments has the rest for services, contents that of secrets and configs, and networks that of networks; all
	// by their names in the swarm.
	amendments map[string][]func(*swarm.ServiceSpec)
	contents   map[string]map[string][]byte // by section first
	networks   map[string]types.NetworkConfig
	// staticAddrs lists the static addresses in the files, also those of services that are not deployed.
	staticAddrs []netip.Addr
	// addressHolders contains the service for each network key and static address.
	addressHolders map[[2]string]string
	// hasAddressKeys is true for the services whose address label comes from Compose keys.
	hasAddressKeys map[string]bool
	// macNetworks lists the networks to which a service's mac_address may apply. It uses the names in the swarm.
	macNetworks map[string][]string
	// archives contains the project files by the names of their secrets.
	archives map[string]*archive
	// builds lists the build sections in project mode, sorted by service. PlanBuilds moves bases first.
	builds []*build
	// daemon is the client that Check has used. The deployment sends network updates through it.
	daemon *client.Client
	// oneOff is Source.OneOff.
	oneOff *OneOff
	// sharers is api.StackCheck.Sharers.
	sharers []string
	// deploymentID is empty unless the managers record deployments. pruned is a service that Deploy has removed.
	deploymentID, pruned string
	// hidden replaces the values of secrets, for Redact.
	hidden *strings.Replacer
}

func newStack(name string) *Stack {
	return &Stack{name: name, amendments: map[string][]func(*swarm.ServiceSpec){},
		networks: map[string]types.NetworkConfig{}, archives: map[string]*archive{},
		addressHolders: map[[2]string]string{}, macNetworks: map[string][]string{},
		hasAddressKeys: map[string]bool{},
		contents:       map[string]map[string][]byte{"secrets": {}, "configs": {}}}
}

// nameOf returns the name of an object in the swarm, from its key and the name that the files give it, if any.
func (s *Stack) nameOf(key, name string) string { return cmp.Or(name, s.name+"_"+key) }

// rejection is the error for a stack that cannot be deployed. Each detail names one thing to correct.
type rejection struct {
	cause   string
	details []string
}

func (r *rejection) Error() string {
	return "nothing was deployed, because " + r.cause + ":\n  " + strings.Join(r.details, "\n  ")
}

func unsupportedSettings(details []string) error {
	return &rejection{"the stack uses unsupported settings", details}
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

// takeEmpty removes keys whose mappings are empty.
func (m mapping) takeEmpty(keys ...string) {
	for _, key := range keys {
		if below, _ := m[key].(map[string]any); len(below) == 0 {
			delete(m, key)
		}
	}
}

// setDefault sets a key unless it has a value.
func (m mapping) setDefault(key string, value any) {
	if m[key] == nil {
		m[key] = value
	}
}

// text returns the value of a key if it is a text.
func (m mapping) text(key string) string {
	text, _ := m[key].(string)
	return text
}

// add appends an item to the list of a key.
func (m mapping) add(key string, item any) {
	list, _ := m[key].([]any)
	m[key] = append(list, item)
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

// sections are the kinds of objects that services use.
var sections = []string{"networks", "volumes", "secrets", "configs"}

// prepare changes the merged files where compose-go's types would lose something of them.
func (s *Stack) prepare(model mapping) {
	for _, name := range sorted(model.at("services")) {
		m := model.at("services", name)
		for _, file := range m.items("env_file") {
			file.setDefault("format", asSaved)
		}
		for _, key := range []string{"mem_limit", "mem_reservation", "shm_size"} {
			if size, is := m[key].(float64); is { // it would become 0
				m[key] = strconv.FormatFloat(size, 'f', 0, 64)
			}
		}
		if m["mem_swappiness"] != nil { // 0 is a choice too
			m["mem_swappiness"] = 1
		}
		if m.take("pull_refresh_after") { // the types lack it
			m.setDefault("pull_policy", types.PullPolicyRefresh)
		}
		deploy, _ := m["deploy"].(map[string]any)
		keepKeys(m, "environment")
		keepKeys(m, "labels")
		keepKeys(deploy, "labels")
	}
	for _, section := range sections {
		objects, _ := model[section].(map[string]any)
		for _, key := range sorted(objects) {
			m := mapping(objects).at(key)
			keepKeys(m, "labels")
			if ipam, _ := m["ipam"].(map[string]any); mapping(ipam).take("options") {
				s.impossible = append(s.impossible, "network "+key+": ipam.options is not supported: remove it")
			}
		}
	}
}

// keepKeys makes a list of a mapping in which a key begins with x-, which compose-go would take for an extension.
func keepKeys(m mapping, key string) {
	pairs, _ := m[key].(map[string]any)
	if !slices.ContainsFunc(sorted(pairs), func(name string) bool { return strings.HasPrefix(name, "x-") }) {
		return
	}
	var list []any
	for name, value := range pairs {
		if value != nil {
			name += "=" + fmt.Sprint(value)
		}
		list = append(list, name)
	}
	m[key] = list
}

// mappingOf returns a project as a file. Objects keep a name only if the files have given them one.
func mappingOf(p *types.Project) (mapping, error) {
	text, err := p.MarshalJSON() // as YAML, a text of several lines that begins with a tab cannot be read again
	if err != nil {
		return nil, err
	}
	var top mapping
	if err := json.Unmarshal(text, &top); err != nil {
		return nil, err
	}
	wholeNumbers(map[string]any(top))
	top.take("name", "models")
	for name, service := range p.Services {
		m := top.at("services", name)
		maps.DeleteFunc(m, func(_ string, value any) bool { return value == nil })
		maps.Copy(m, service.Extensions)
		deploy, _ := m["deploy"].(map[string]any)
		mapping(deploy).takeEmpty("resources", "placement")
	}
	for key := range p.Networks {
		top.at("networks", key).takeEmpty("ipam")
	}
	for _, section := range sections {
		for key := range top.at(section) {
			if m := top.at(section, key); m["name"] == p.Name+"_"+key && m["external"] == nil {
				m.take("name") // the stack's name may have letters that a project's has not
			}
		}
	}
	return top, nil
}

// wholeNumbers makes an int of each number that is one, as a reader of YAML does.
func wholeNumbers(value any) any {
	switch value := value.(type) {
	case float64:
		if value == float64(int(value)) {
			return int(value)
		}
	case []any:
		for i := range value {
			value[i] = wholeNumbers(value[i])
		}
	case map[string]any:
		for key := range value {
			value[key] = wholeNumbers(value[key])
		}
	}
	return value
}

// used returns a project without the objects that none of its services uses.
func used(p *types.Project) *types.Project {
	out := p.WithoutUnnecessaryResources()
	for _, service := range p.Services {
		for _, v := range service.Volumes {
			if volume, has := p.Volumes[v.Source]; has && v.Type == types.VolumeTypeCluster {
				out.Volumes[v.Source] = volume
			}
		}
		for _, key := range proxySecretKeys(p, service) {
			out.Secrets[key] = p.Secrets[key]
		}
	}
	return out
}

func (s *Stack) noteUnused(p *types.Project) {
	all := *p
	all.Services = p.AllServices()
	kept := used(&all)
	unused := slices.Concat(missing("network", p.Networks, kept.Networks), missing("volume", p.Volumes, kept.Volumes),
		missing("secret", p.Secrets, kept.Secrets), missing("config", p.Configs, kept.Configs))
	if len(unused) > 0 {
		s.Notes = append(s.Notes, "skipped, because no service uses them: "+strings.Join(unused, ", "))
	}
}

func missing[T any](kind string, all, kept map[string]T) (names []string) {
	for _, key := range sorted(all) {
		if _, has := kept[key]; !has {
			names = append(names, kind+" "+key)
		}
	}
	return names
}

func (s *Stack) translate(p *types.Project) error {
	if err := s.renameServices(p); err != nil {
		return err
	}
	s.noteUnused(p)
	s.collectAddresses(p)
	if len(p.Models) > 0 {
		s.impossible = append(s.impossible, "models is not supported: run the model server as a service")
	}
	p = used(p)
	top, err := mappingOf(withoutSSHKeys(p))
	if err != nil {
		return err
	}
	s.translateNetworks(p, top.at("networks"))
	nameProxySecrets(p, top)
	for _, key := range sorted(p.Secrets) {
		if s.projectMode && onlyForBuilds(p, key) {
			delete(top.at("secrets"), key)
			continue
		}
		s.translateContent(top, "secrets", key, types.FileObjectConfig(p.Secrets[key]))
	}
	for _, key := range sorted(p.Configs) {
		s.translateContent(top, "configs", key, types.FileObjectConfig(p.Configs[key]))
	}
	noted := map[string][]string{}
	for _, name := range sorted(p.Services) {
		one := service{Stack: s, project: p, top: top, config: p.Services[name], mapping: top.at("services", name),
			noted: noted}
		one.translate()
	}
	for _, text := range sorted(noted) {
		s.Notes = append(s.Notes, "service "+strings.Join(noted[text], ", ")+": "+text)
	}
	s.Config, err = oldloader.Load(oldtypes.ConfigDetails{
		WorkingDir: p.WorkingDir, ConfigFiles: []oldtypes.ConfigFile{{Config: top}},
	}, func(o *oldloader.Options) { o.SkipInterpolation = true })
	if err != nil {
		return fmt.Errorf("the stack uses an unsupported setting, which must be removed: %w", err)
	}
	return nil
}

// ipv6Option is how dockerd stores enable_ipv6. Files from before that key have it in driver_opts.
const ipv6Option = "com.docker.network.enable_ipv6"

func (s *Stack) translateNetworks(p *types.Project, networks mapping) {
	for _, key := range sorted(p.Networks) {
		n, m := p.Networks[key], networks.at(key)
		if n.Driver == "bridge" {
			m.take("driver")
			s.Notes = append(s.Notes, "network "+key+
				": the bridge driver is replaced with overlay, so that the network spans all nodes")
		}
		if on, err := strconv.ParseBool(n.DriverOpts[ipv6Option]); err == nil {
			n.EnableIPv6 = cmp.Or(n.EnableIPv6, &on)
			delete(n.DriverOpts, ipv6Option)
			m.at("driver_opts").take(ipv6Option)
		}
		if strings.Contains(key, ".") && m["name"] == nil {
			m["name"] = s.nameOf(strings.ReplaceAll(key, ".", "-"), "")
			s.Notes = append(s.Notes, fmt.Sprintf("network %s: renamed to %s, because network names cannot contain "+
				"dots", key, m["name"]))
		}
		m.take("enable_ipv4", "enable_ipv6", "ipam")
		s.networks[s.nameOf(key, m.text("name"))] = n
	}
}

// translateContent keeps what a secret or config has from the file itself or from a variable. It is written to no disk.
func (s *Stack) translateContent(top mapping, section, key string, o types.FileObjectConfig) {
	m := top.at(section, key)
	if s.projectMode && !bool(o.External) { // with Compose, an edited file needs no new name
		m.at("labels").setDefault(labels.Rotate, "true")
	}
	if s.projectDir != "" && o.File != "" {
		s.contentFiles = append(s.contentFiles, o.File)
	}
	if m.take("driver", "driver_opts") {
		s.impossible = append(s.impossible, section+"."+key+
			": driver and driver_opts are not supported: provide the content with the file key")
	}
	if m.take("content", "environment") || o.File == "" && !bool(o.External) {
		if o.Content == "" {
			s.impossible = append(s.impossible, fmt.Sprintf("%s.%s is empty: set %s", section, key,
				cmp.Or(o.Environment, "its content")))
		}
		m["file"], s.contents[section][s.nameOf(key, m.text("name"))] = os.DevNull, []byte(o.Content)
	}
}

// readContents reads the files of secrets and configs byte for byte, and up to a limit: docker/cli knows none.
func (s *Stack) readContents() error {
	if len(s.Config.Secrets)+len(s.Config.Configs) > readsMax {
		return fmt.Errorf("the stack has more than %d secrets and configs: split it into several stacks", readsMax)
	}
	return cmp.Or(readFiles(s, "secrets", s.Config.Secrets), readFiles(s, "configs", s.Config.Configs))
}

func readFiles[T oldtypes.SecretConfig | oldtypes.ConfigObjConfig](s *Stack, section string, all map[string]T) error {
	total := 0
	for _, key := range sorted(all) {
		o := oldtypes.FileObjectConfig(all[key])
		_, inFile := s.contents[section][s.nameOf(key, o.Name)]
		if o.External.External || o.Driver != "" || o.File == os.DevNull || inFile { // Windows' NUL has got a directory
			continue
		}
		raw, err := readFile(o.File, smallBytesMax)
		if err != nil {
			return fmt.Errorf("%s.%s: %w", section, key, err)
		}
		if total += len(raw); total > textMax {
			return fmt.Errorf("the %s total more than %d MiB: put the data into an image or a volume", section,
				textMax>>20)
		}
		o.File, s.contents[section][s.nameOf(key, o.Name)] = os.DevNull, raw
		all[key] = T(o)
	}
	return nil
}
