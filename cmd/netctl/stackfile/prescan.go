package stackfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/paths"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"
)

// compose-go opens the files that a file names by itself, and expands aliases, without any bound. So a prescan goes
// the same ways first, and measures. It leaves mistakes to compose-go, which has the better words for them.

// The limits of a stack. What is used twice counts twice, as it costs compose-go twice the time.
const (
	readsMax   = 1000     // files read
	chainMax   = 20       // include or extends, one behind the other
	nestingMax = 100      // lists and mappings within each other
	entriesMax = 5000     // of one list or mapping: the YAML library compares each key with all others
	aliasesMax = 5000     // compose-go compares each use of an anchor with all earlier ones
	valuesMax  = 500_000  // keys and values, with aliases expanded
	textMax    = 64 << 20 // bytes of all files and of all expanded values
)

type prescan struct {
	reads, aliases, values, text int
	ports, rescanned             int
	inserted                     meter
	// name and version are those in the files that the user names.
	name, version string
	// services contains the names of the services in those files and in the included files.
	services []string
	// notes and unsafe are as in Stack.
	notes, unsafe []string
	// oldDrops names the keys that docker stack deploy would drop, and oldLoses the restrictions among them.
	oldDrops, oldLoses []string
	// private collects the values of variables, also while compose-go reads the files.
	private privateValues
	// hint is what pasted has found first, to be added to an error of compose-go.
	hint string
	// sealed is set for a pasted file: the prescan opens no other.
	sealed bool
	// roots are the YAML documents of a pasted file. Their size is within the limits if measure has succeeded.
	roots []*yaml.Node
}

// place is where a file stands: the directory of its relative paths, its variables, and the files that led to it.
type place struct {
	dir   string
	env   types.Mapping
	chain []string
}

func (p place) behind(name string) (place, error) {
	if p.chain = append(slices.Clip(p.chain), name); len(p.chain) > chainMax {
		return p, finalf("include or extends is circular or nested more than %d levels deep: shorten the chain %s, …",
			chainMax,
			strings.Join(p.chain[:4], ", "))
	}
	return p, nil
}

func surveyOf(details types.ConfigDetails) (*prescan, error) {
	s := &prescan{}
	return s, s.measure(details)
}

func (s *prescan) measure(details types.ConfigDetails) error {
	s.private = privateValues{}
	s.inserted.limit = composeBytesMax
	for _, f := range details.ConfigFiles {
		documents, err := s.parse(f.Filename, f.Content)
		if err != nil {
			return err
		}
		for _, m := range documents {
			s.name, s.version = cmp.Or(m.text("name"), s.name), cmp.Or(m.text("version"), s.version)
		}
		at := place{dir: details.WorkingDir, env: details.Environment, chain: []string{f.Filename}}
		if err := s.follow(at, documents); err != nil {
			return err
		}
	}
	return nil
}

// expand returns a value with its variables inserted, or nothing if it is no text.
func (s *prescan) expand(at place, value any) string {
	text, _ := value.(string)
	text, _ = template.SubstituteWithOptions(text, s.inserted.of(at.env.Resolve), template.WithoutLogging)
	return text
}

// paths returns the files of a key that has one path, a list of them, or a list of mappings with the key path.
func (s *prescan) paths(at place, value any) (names []string) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			names = append(names, s.paths(at, item)...)
		}
	case map[string]any:
		return s.paths(at, value["path"])
	default:
		if name := paths.ExpandUser(s.expand(at, value)); filepath.IsAbs(name) {
			return []string{name}
		} else if name != "" {
			return []string{filepath.Join(at.dir, name)}
		}
	}
	return names
}

// read returns a file that another one names, or nothing if it is not there.
func (s *prescan) read(name string, limit int) ([]byte, error) {
	if s.reads++; s.reads > readsMax {
		return nil, finalf("%s: the Compose files read other files more than %d times: split it into several "+
			"stacks", name, readsMax)
	}
	if s.sealed {
		return nil, nil
	}
	info, err := os.Stat(name)
	if err != nil || info.IsDir() || name == os.DevNull {
		return nil, nil
	}
	if !info.Mode().IsRegular() {
		return nil, finalf("%s is a pipe or a device: save its content in a file", name)
	}
	raw, err := readFile(name, limit)
	s.text += len(raw)
	return raw, cmp.Or(err, s.check(name))
}

func (s *prescan) check(name string) error {
	switch {
	case s.aliases > aliasesMax:
		return finalf("%s: the stack uses YAML aliases more than %d times, including nested aliases: replace aliases "+
			"with their values, or split the stack", name, aliasesMax)
	case s.values > valuesMax || s.text > textMax:
		return finalf("%s: with aliases and included files expanded, the stack exceeds %d values or %d MiB: split it "+
			"into several stacks", name, valuesMax, textMax>>20)
	}
	return checkRescanned(name, s.rescanned)
}

// parse returns the documents of a Compose file.
func (s *prescan) parse(name string, raw []byte) (documents []mapping, err error) {
	text, err := plainText(name, raw)
	if err != nil {
		return nil, err
	}
	s.hint = cmp.Or(s.hint, pasted(name, text))
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var node yaml.Node
		if err := decoder.Decode(&node); errors.Is(err, io.EOF) {
			return documents, nil
		} else if err != nil {
			return nil, finalf("%s: %s%s", name, syntaxError(err), pasted(name, text))
		}
		value, err := s.expandAliases(name, &node, 0)
		if err != nil {
			return nil, err
		}
		if m, is := value.(map[string]any); is {
			documents = append(documents, m)
			if s.sealed {
				s.roots = append(s.roots, node.Content[0])
			}
		}
	}
}

// expandAliases returns a node as maps, lists and texts, and stops at the first limit.
func (s *prescan) expandAliases(name string, n *yaml.Node, depth int) (any, error) {
	if s.values, s.text = s.values+1, s.text+len(n.Value); depth > nestingMax {
		return nil, finalf("%s: line %d is nested more than %d levels deep, or an alias contains itself: reduce the "+
			"nesting", name,
			n.Line, nestingMax)
	}
	s.rescanned += rescanned(n.Value)
	if err := s.check(name); err != nil {
		return nil, err
	}
	switch n.Kind {
	case yaml.AliasNode:
		s.aliases++
		return s.expandAliases(name, n.Alias, depth+1)
	case yaml.ScalarNode:
		return n.Value, nil
	}
	if len(n.Content) > 2*entriesMax || n.Kind == yaml.SequenceNode && len(n.Content) > entriesMax {
		return nil, finalf("%s: the list or mapping at line %d has more than %d entries: split it", name, n.Line,
			entriesMax)
	}
	items := make([]any, len(n.Content))
	for i, child := range n.Content {
		var err error
		if items[i], err = s.expandAliases(name, child, depth+1); err != nil {
			return nil, err
		}
	}
	switch n.Kind {
	case yaml.DocumentNode:
		return items[0], nil
	case yaml.MappingNode:
		return merged(items), nil
	}
	return items, nil
}

// merged makes a map of keys and values in turns, and adds what the key << brings.
func merged(items []any) map[string]any {
	m := mapping{}
	for pair := range slices.Chunk(items, 2) {
		key, _ := pair[0].(string)
		m[key] = pair[1]
	}
	others := m.items("<<")
	if one, is := m["<<"].(map[string]any); is {
		others = append(others, one)
	}
	m.take("<<")
	for _, other := range others {
		for key, value := range other {
			m.setDefault(key, value)
		}
	}
	return m
}

func (s *prescan) open(name string) ([]mapping, error) {
	raw, err := s.read(name, composeBytesMax)
	if err != nil {
		return nil, err
	}
	return s.parse(name, raw)
}

func (s *prescan) follow(at place, documents []mapping) error {
	for _, m := range documents {
		if err := checkNoExtraContainers(m); err != nil {
			return err
		}
		for _, name := range sorted(m.at("services")) {
			s.services = append(s.services, name)
			if err := s.service(at, []mapping{m}, name); err != nil {
				return err
			}
		}
		includes, _ := m["include"].([]any)
		for _, entry := range includes {
			if err := s.include(at, entry); err != nil {
				return err
			}
		}
	}
	return s.inserted.check("the paths of " + at.chain[0])
}

func (s *prescan) include(at place, entry any) error {
	names, inner := s.paths(at, entry), at
	if len(names) == 0 {
		return nil
	}
	long, _ := entry.(map[string]any)
	inner.dir = append(s.paths(at, long["project_directory"]), filepath.Dir(names[0]))[0]
	envFiles, vars := s.paths(at, long["env_file"]), map[string]string{}
	if len(envFiles) == 0 {
		envFiles = []string{filepath.Join(inner.dir, ".env")}
	}
	for _, name := range envFiles {
		if err := s.plainVariables(at, name, vars); err != nil {
			return err
		}
	}
	for _, value := range vars {
		s.private.add(value)
	}
	inner.env = at.env.Clone().Merge(vars)
	for _, name := range names {
		next, err := inner.behind(name)
		if err != nil {
			return err
		}
		documents, err := s.open(name)
		if err != nil {
			return err
		}
		if err := s.follow(next, documents); err != nil {
			return err
		}
	}
	return nil
}

// variables measures a file of variables, adds them to vars, and returns the file.
func (s *prescan) variables(at place, name string, vars map[string]string) ([]byte, error) {
	raw, err := s.read(name, smallBytesMax)
	if err != nil {
		return nil, err
	}
	if err := parseVariables(bytes.NewReader(raw), name, vars, at.env.Resolve); errors.As(err, new(finalError)) {
		return nil, err
	}
	return raw, nil
}

// plainVariables does the same for a file that compose-go gives to no parser of ours, and refuses what it misreads.
func (s *prescan) plainVariables(at place, name string, vars map[string]string) error {
	raw, err := s.variables(at, name, vars)
	if bytes.IndexByte(raw, 0) >= 0 || bytes.Count(raw, []byte("\r")) > bytes.Count(raw, []byte("\r\n")) {
		return finalf("%s is in UTF-16 or has CR line endings: save it as UTF-8 with LF or CRLF line endings", name)
	}
	return err
}

func (s *prescan) service(at place, documents []mapping, name string) error {
	for _, document := range documents {
		m, _ := document.at("services")[name].(map[string]any)
		for _, file := range s.paths(at, m["env_file"]) {
			if _, err := s.variables(at, file, map[string]string{}); err != nil {
				return err
			}
		}
		for _, file := range s.paths(at, m["label_file"]) {
			if err := s.plainVariables(at, file, map[string]string{}); err != nil {
				return err
			}
		}
		if err := s.countPorts(at, name, m["ports"]); err != nil {
			return err
		}
		s.mountOptions(at, name, m["volumes"])
		s.noteOldLosses(at, name, m)
		if err := s.extends(at, documents, m["extends"]); err != nil {
			return err
		}
	}
	return nil
}

func (s *prescan) extends(at place, documents []mapping, base any) error {
	long, is := base.(map[string]any)
	if is {
		base = long["service"]
	}
	name := s.expand(at, base)
	if name == "" {
		return nil
	}
	at, err := at.behind(name)
	if err != nil {
		return err
	}
	if files := s.paths(at, long["file"]); len(files) == 1 {
		if documents, err = s.open(files[0]); err != nil {
			return err
		}
		if err := s.countAllPorts(at, documents, name); err != nil {
			return err
		}
		at.dir = filepath.Dir(files[0])
	} else {
		for _, document := range documents { // compose-go copies the service, as for an alias
			s.values += count(document.at("services")[name])
		}
		if err := s.check(at.chain[0]); err != nil {
			return err
		}
	}
	return s.service(at, documents, name)
}

func count(value any) int {
	n := 1
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			n += count(item)
		}
	case map[string]any:
		for _, item := range value {
			n += 1 + count(item)
		}
	}
	return n
}

// knownMountOptions may follow SOURCE:TARGET. A mount on Linux always is what the last three ask for.
var knownMountOptions = strings.Fields(
	"ro rw z Z nocopy shared slave private rshared rslave rprivate consistent cached delegated")

// mountOptions notes the options that compose-go passes over in the short form of a mount, such as readonly for ro.
func (s *prescan) mountOptions(at place, service string, volumes any) {
	list, _ := volumes.([]any)
	for _, item := range list {
		parts := strings.Split(s.expand(at, item), ":")
		if len(parts) < 3 || strings.Contains(parts[len(parts)-1], "/") {
			continue
		}
		for _, option := range splitList(parts[len(parts)-1]) {
			switch {
			case slices.Contains(knownMountOptions, option):
			case meansReadOnly(option):
				s.unsafe = append(s.unsafe, fmt.Sprintf("service %s: volumes: the unknown option %s would leave %s "+
					"writable: use ro",
					service, option, parts[len(parts)-2]))
			default:
				s.notes = append(s.notes, fmt.Sprintf("service %s: volumes: the unknown option %s has no effect on "+
					"%s: valid options are %s",
					service, option, parts[len(parts)-2], strings.Join(knownMountOptions, ", ")))
			}
		}
	}
}
