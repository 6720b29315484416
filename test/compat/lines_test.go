//go:build lab

package compat

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// command and commandFlag describe a part of a release's command tree.
type command struct {
	Path, Aliases []string
	Use, Short    string
	Flags         []commandFlag
}

type commandFlag struct {
	Name, Shorthand, Type, Usage string
	// Source is the file that parses the flag's value.
	Source string
}

func (c command) name() string { return strings.Join(c.Path, " ") }

func (c command) has(flag string) bool {
	return slices.ContainsFunc(c.Flags, func(f commandFlag) bool { return f.Name == flag })
}

// line is a command line with its surroundings.
type line struct {
	args   []string
	env    string
	daemon daemonState
	// flag is the name of the flag that the line tests, if any.
	flag string
}

func (l line) String() string {
	words := strings.Fields(l.env)
	for _, arg := range l.args {
		if arg == "" || strings.Contains(arg, " ") {
			arg = "'" + arg + "'"
		}
		words = append(words, arg)
	}
	if l.daemon != healthy {
		words = append(words, fmt.Sprintf("(%s)", l.daemon))
	}
	return strings.Join(words, " ")
}

// parsedOnly matches the commands that use ssh, another daemon or the process's own streams, listen on a port, or wait
// for a change. Their lines end in --help, so netctl parses the flags and stops. The empty name is netctl itself.
var parsedOnly = regexp.MustCompile(`^(|install|uninstall|upgrade|node reboot|adopt|migrate.*|forward|ui|ui task|top|` +
	`backup (now|restore|resume|schedule)|volume (move|sync|failover)|system dial-stdio)$`)

// arguments contains the arguments of the commands whose usage line does not lead to a working example.
var arguments = map[string]string{
	"cp": "web:/a copy", "container cp": "web:/a copy", "service scale": "web=2", "image build": ".",
	"image import": "file", "secret create": "web file", "config create": "web file", "context use": "default",
	"context inspect": "default", "context export": "default out", "swarm join-token": "worker",
	"swarm join": "10.0.0.5", "address create": "web 10.0.0.5", "trace": "web web:80",
	"notify add": "web http://127.0.0.1:1/", "snapshot save": "out",
}

// requiredFlags contains the flags without which a command fails or waits.
var requiredFlags = map[string]string{
	"stack deploy": "--compose-file=compose.yaml", "stack config": "--compose-file=compose.yaml",
	"stats": "--no-stream", "container stats": "--no-stream", "container update": "--cpu-shares=2",
	"user create": "--role=reader", "service create": "--detach", "service update": "--detach",
	"service scale": "--detach", "service rollback": "--detach", "node drain": "--detach",
	"run": "--network=web", "container run": "--network=web", "container create": "--network=web",
	"network create": "--subnet=10.0.0.0/16", "network update": "--label-add=a=b",
}

var optionalPart = regexp.MustCompile(`\[[^\[\]]*\]`)

// example returns the arguments with which the command works.
func (c command) example() []string {
	if args, found := arguments[c.name()]; found {
		return strings.Fields(args)
	}
	use := optionalPart.ReplaceAllString(optionalPart.ReplaceAllString(c.Use, ""), "")
	return slices.Repeat([]string{"web"}, len(strings.Fields(use))-1)
}

// with returns a line that runs the command with flags and args. A flag replaces a required flag of the same name.
func (c command) with(flags, args []string) line {
	given := strings.Replace(strings.Join(flags, " "), "--net=", "--network=", 1) // another name of that flag
	required := strings.Fields(requiredFlags[c.name()])
	required = slices.DeleteFunc(required, func(r string) bool {
		name, _, _ := strings.Cut(r, "=")
		return !c.has(name[2:]) || strings.HasPrefix(given, name+"=")
	})
	if parsedOnly.MatchString(c.name()) {
		args = []string{"--help"}
	}
	return line{args: slices.Concat(c.Path, required, flags, args)}
}

// commandLines returns lines that vary everything but the flags. A brief list omits most of them.
func (c command) commandLines(brief bool) []line {
	example := c.example()
	lines := []line{c.with(nil, example), c.with([]string{"--no-such-flag"}, example)}
	if parsedOnly.MatchString(c.name()) {
		return lines
	}
	for _, alias := range c.Aliases {
		l := c.with(nil, example)
		l.args[len(c.Path)-1] = alias
		lines = append(lines, l)
	}
	lines = append(lines, line{args: lines[0].args, daemon: absent})
	if brief {
		return lines
	}
	most, last := example[:max(len(example)-1, 0)], [][]string{nil, {"web", "missing"}}
	if strings.Contains(strings.ReplaceAll(c.Use, " [OPTIONS]", ""), " ") && !strings.HasSuffix(c.Use, " COMMAND") {
		last = append(last, []string{"missing"}, []string{""}, []string{" Web "})
	}
	for _, args := range last {
		lines = append(lines, c.with(nil, slices.Concat(most, args)))
	}
	args, states := lines[0].args, []daemonState{failing, empty, readOnly}
	if c.has("format") {
		args, states = c.with([]string{"--format=json"}, example).args, []daemonState{failing, empty, absent}
	} else if c.has("detach-keys") || c.name() == "container wait" {
		states = append(states, crashing)
	}
	for _, state := range states {
		lines = append(lines, line{args: args, daemon: state})
	}
	return append(lines, line{args: args, env: "DOCKER_API_VERSION=1.24"})
}

// flagLines returns lines that set one flag each. A brief list tries only the first value of each flag.
func (c command) flagLines(values func(commandFlag) []string, brief bool) (lines []line) {
	for _, f := range c.Flags {
		if f.Name == "help" {
			continue
		}
		all := values(f)
		if brief || parsedOnly.MatchString(c.name()) {
			all = all[:1]
		}
		add := func(arg string) {
			lines = append(lines, line{args: c.with([]string{arg}, c.example()).args, flag: f.Name})
		}
		for _, value := range all {
			add("--" + f.Name + "=" + value)
		}
		if f.Shorthand != "" && !brief {
			add("-" + f.Shorthand + "=" + all[0])
		}
	}
	return lines
}

// templateLines returns a line for each kind of value that the command passes to a template.
func (c command) templateLines() []line {
	if !c.has("format") || parsedOnly.MatchString(c.name()) {
		return nil
	}
	variants := [][]string{nil}
	switch c.name() {
	case "inspect":
		for _, kind := range strings.Fields("image network volume service task node secret config") {
			variants = append(variants, []string{"--type=" + kind})
		}
	case "system df":
		variants = append(variants, []string{"--verbose"})
	}
	var lines []line
	for _, flags := range variants {
		l := c.with(append(flags, "--format="+probeTemplate), c.example())
		lines = append(lines, l)
		if c.inspects() || strings.HasSuffix(c.name(), "info") || c.name() == "system df" {
			lines = append(lines, line{args: l.args, daemon: filled})
		}
	}
	if c.name() == "inspect" {
		lines = append(lines, c.with([]string{"--format=" + probeTemplate}, []string{"task"}))
	}
	return lines
}

func (c command) inspects() bool { return strings.HasSuffix(c.name(), "inspect") }

const (
	probeTemplate = "{{probe .}}"
	// separator ends each of the templates that one line runs together.
	separator = "¦"
)

// withTemplates replaces probeTemplate.
func (l line) withTemplates(templates []string) line {
	l.args = slices.Clone(l.args)
	format := strings.Join(templates, separator) + separator
	l.args[slices.Index(l.args, "--format="+probeTemplate)] = "--format=" + format
	return l
}

// quoteField returns a field for the CSV format of flags such as --mount.
func quoteField(field string) string {
	if strings.ContainsAny(field, `,"`) {
		return strconv.Quote(field)
	}
	return field
}
