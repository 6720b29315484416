package engineapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal/control/api"
	"shoal/node/runtime"
)

// changer carries out the instructions of a Dockerfile that --change of docker commit and docker import takes.
type changer struct {
	*dockerspec.DockerOCIImageConfig
	// hasCmd is set once a change has given the command. Before that, a new entry point drops the command.
	hasCmd bool
}

// instructions has what each instruction does with the rest of its line.
var instructions = map[string]func(*changer, string) error{
	"CMD": (*changer).cmd, "ENTRYPOINT": (*changer).entrypoint, "ENV": (*changer).env, "EXPOSE": (*changer).expose,
	"HEALTHCHECK": (*changer).healthcheck, "LABEL": (*changer).label, "ONBUILD": (*changer).onBuild,
	"STOPSIGNAL": (*changer).stopSignal, "USER": (*changer).user, "VOLUME": (*changer).volume,
	"WORKDIR": (*changer).workdir,
}

// applyChanges carries out changes, each of which may have several lines.
func applyChanges(config *dockerspec.DockerOCIImageConfig, changes []string) error {
	c := changer{DockerOCIImageConfig: config}
	joined := strings.NewReplacer("\\\r\n", "", "\\\n", "").Replace(strings.Join(changes, "\n"))
	for line := range strings.Lines(joined) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		name, rest := cutWord(line)
		apply, known := instructions[strings.ToUpper(name)]
		if !known {
			return api.Errorf(api.Invalid, "--change %q: %s is not a valid change command: use CMD, ENTRYPOINT, ENV, "+
				"EXPOSE, HEALTHCHECK, LABEL, ONBUILD, STOPSIGNAL, USER, VOLUME or WORKDIR", line, name)
		}
		if rest == "" {
			return api.Errorf(api.Invalid, "--change %q has no value", line)
		}
		if err := apply(&c, rest); err != nil {
			return api.Errorf(api.Invalid, "--change %q: %w", line, err)
		}
	}
	return nil
}

// cutWord splits a text behind its first word.
func cutWord(text string) (word, rest string) {
	if end := strings.IndexFunc(text, unicode.IsSpace); end >= 0 {
		return text[:end], strings.TrimSpace(text[end:])
	}
	return text, ""
}

func (c *changer) cmd(text string) error {
	c.Cmd, c.hasCmd = c.command(text), true
	return nil
}

func (c *changer) entrypoint(text string) error {
	if c.Entrypoint = c.command(text); !c.hasCmd && len(c.Entrypoint) > 0 {
		c.Cmd = nil
	}
	return nil
}

// command reads a list in JSON, or a line for the shell.
func (c *changer) command(text string) (list []string) {
	if json.Unmarshal([]byte(text), &list) == nil {
		return list
	}
	if len(c.Shell) > 0 {
		return append(slices.Clone(c.Shell), text)
	}
	return []string{"/bin/sh", "-c", text}
}

func (c *changer) env(text string) error {
	return c.pairs(text, func(name, value string) { c.Env = setVariable(c.Env, name, value) })
}

func (c *changer) label(text string) error {
	return c.pairs(text, func(key, value string) { c.Labels = setKey(c.Labels, key, value) })
}

// pairs reads "a=1 b=2", or the older "a 1".
func (c *changer) pairs(text string, set func(key, value string)) error {
	if key, rest := cutWord(text); !strings.Contains(key, "=") && rest != "" && !strings.ContainsAny(key, `"'`) {
		value, err := c.word(rest)
		set(key, value)
		return err
	}
	words, err := c.words(text, true)
	for _, word := range words {
		key, value, has := strings.Cut(word, "=")
		if !has || key == "" {
			return fmt.Errorf("invalid value %q: use NAME=VALUE", word)
		}
		set(key, value)
	}
	return err
}

func (c *changer) expose(text string) error {
	words, err := c.words(text, true)
	for _, word := range words {
		ports, err := network.ParsePortRange(word)
		if err != nil || !slices.Contains([]network.IPProtocol{network.TCP, network.UDP, network.SCTP}, ports.Proto()) {
			return fmt.Errorf("invalid port %q: use a value such as 80, 53/udp or 7000-7009", word)
		}
		for port := range ports.All() {
			c.ExposedPorts = setKey(c.ExposedPorts, port.String(), struct{}{})
		}
	}
	return err
}

func (c *changer) volume(text string) (err error) {
	var paths []string
	if json.Unmarshal([]byte(text), &paths) != nil {
		paths, err = c.words(text, true)
	}
	for _, p := range paths {
		if p == "" {
			return errors.New("VOLUME requires a path")
		}
		c.Volumes = setKey(c.Volumes, p, struct{}{})
	}
	return err
}

func (c *changer) user(text string) (err error) {
	c.User, err = c.word(text)
	return err
}

func (c *changer) workdir(text string) error {
	dir, err := c.word(text)
	if !path.IsAbs(dir) {
		dir = path.Join("/", c.WorkingDir, dir)
	}
	c.WorkingDir = dir
	return err
}

func (c *changer) stopSignal(text string) (err error) {
	if c.StopSignal, err = c.word(text); err == nil {
		_, err = runtime.ParseSignal(c.StopSignal)
	}
	return err
}

func (c *changer) onBuild(text string) error {
	c.OnBuild = append(c.OnBuild, text)
	return nil
}

func (c *changer) healthcheck(text string) error {
	h := &container.HealthConfig{}
	word, rest := cutWord(text)
	for ; strings.HasPrefix(word, "--"); word, rest = cutWord(rest) {
		if err := setHealthOption(h, word); err != nil {
			return err
		}
	}
	var list []string
	switch word = strings.ToUpper(word); {
	case word == "NONE" && rest == "":
		h.Test = []string{"NONE"}
	case word != "CMD" || rest == "":
		return errors.New("HEALTHCHECK requires NONE, or CMD and a command after the options")
	case json.Unmarshal([]byte(rest), &list) == nil && len(list) > 0:
		h.Test = append([]string{"CMD"}, list...)
	default:
		h.Test = []string{"CMD-SHELL", rest}
	}
	c.Healthcheck = h
	return nil
}

func setHealthOption(h *container.HealthConfig, option string) (err error) {
	name, value, _ := strings.Cut(option, "=")
	duration := map[string]*time.Duration{
		"--interval": &h.Interval, "--timeout": &h.Timeout, "--start-period": &h.StartPeriod,
		"--start-interval": &h.StartInterval,
	}[name]
	switch {
	case duration != nil:
		if *duration, err = time.ParseDuration(value); err != nil || *duration != 0 && *duration < time.Millisecond {
			return fmt.Errorf("%s requires a duration of at least 1ms, such as %[1]s=30s", name)
		}
	case name == "--retries":
		if h.Retries, err = strconv.Atoi(value); err != nil || h.Retries < 0 {
			return errors.New("--retries requires a number, such as --retries=3")
		}
	default:
		return fmt.Errorf("unknown option %s: use --interval, --timeout, --start-period, --start-interval or --retries",
			name)
	}
	return nil
}

// word is words for a text whose blanks belong to the value.
func (c *changer) word(text string) (string, error) {
	words, err := c.words(text, false)
	return strings.Join(words, ""), err
}

// words reads a text as a shell does: it removes quotes and backslashes, and puts in the variables of the image. With
// split, blanks outside quotes end a word.
func (c *changer) words(text string, split bool) (words []string, err error) {
	var word strings.Builder
	var quote byte
	begun := false
	for i := 0; i < len(text); i++ {
		switch b := text[i]; {
		case quote == 0 && split && (b == ' ' || b == '\t'):
			if begun {
				words = append(words, word.String())
			}
			word.Reset()
			begun = false
			continue
		case quote == 0 && (b == '"' || b == '\''):
			quote = b
		case quote != 0 && b == quote:
			quote = 0
		case b == '\\' && i+1 < len(text) && (quote == 0 || quote == '"' && strings.Contains(`"$\`, text[i+1:i+2])):
			i++
			word.WriteByte(text[i])
		case b == '$' && quote != '\'':
			value, length, err := c.expand(text[i:])
			if err != nil {
				return nil, err
			}
			word.WriteString(value)
			i += length - 1
		default:
			word.WriteByte(b)
		}
		begun = true
	}
	if quote != 0 {
		return nil, fmt.Errorf("missing closing quote %c", quote)
	}
	if begun {
		words = append(words, word.String())
	}
	return words, nil
}

// variableUse matches $NAME, ${NAME}, ${NAME:-default} and ${NAME:+other}.
var variableUse = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^\$(?:(\w+)|\{(\w+)(?::([-+])([^{}]*))?\})`)
})

// expand returns the value of the variable at the beginning of a text, and how many bytes name it.
func (c *changer) expand(text string) (value string, length int, err error) {
	m := variableUse().FindStringSubmatch(text)
	if m == nil && strings.HasPrefix(text, "${") {
		return "", 0, errors.New("invalid variable: use $NAME, ${NAME}, ${NAME:-default} or ${NAME:+other}")
	}
	if m == nil {
		return "$", 1, nil
	}
	if at := indexOfVariable(c.Env, cmp.Or(m[1], m[2])); at >= 0 {
		_, value, _ = strings.Cut(c.Env[at], "=")
	}
	if m[3] == "-" && value == "" || m[3] == "+" && value != "" {
		value, err = c.word(m[4])
	}
	return value, len(m[0]), err
}

func indexOfVariable(env []string, name string) int {
	return slices.IndexFunc(env, func(entry string) bool { return strings.HasPrefix(entry, name+"=") })
}

// setVariable sets a variable of an environment. One that is there keeps its place.
func setVariable(env []string, name, value string) []string {
	if at := indexOfVariable(env, name); at >= 0 {
		env[at] = name + "=" + value
		return env
	}
	return append(env, name+"="+value)
}

// setKey sets a key of a map that may be nil.
func setKey[V any](m map[string]V, key string, value V) map[string]V {
	if m == nil {
		m = map[string]V{}
	}
	m[key] = value
	return m
}
