package stackfile

import (
	"regexp"
	"strconv"
	"strings"

	"shoal/control/api"
)

// This file bounds the short texts that cost compose-go much time or memory.

const (
	// portsMax bounds the ports of a stack, with ranges expanded.
	portsMax = 10_000
	// rescannedMax bounds the bytes that variable substitution reads more than once.
	rescannedMax = 2 << 20
	// commandBytesMax bounds the commands of a pasted file that are strings, all together.
	commandBytesMax = 128 << 10
)

// variableWithOperator matches the start of ${NAME:-DEFAULT} and similar forms.
var variableWithOperator = regexp.MustCompile(`\$\{\w+:?[-+?]`)

// rescanned returns how many bytes of a text compose-go reads again when it substitutes variables. For each variable
// with an operator, it reads the rest of the line.
func rescanned(text string) (n int) {
	if !strings.Contains(text, "${") {
		return 0
	}
	for line := range strings.Lines(text) {
		for i, at := range variableWithOperator.FindAllStringIndex(line, rescannedMax>>8) {
			if i > 0 {
				n += len(line) - at[0]
			}
		}
	}
	return n
}

func checkRescanned(name string, n int) error {
	if n > rescannedMax {
		return finalf("%s has too many ${NAME:-DEFAULT} in one line: split the line, or remove the nesting", name)
	}
	return nil
}

// commandBytes returns the length of the commands that compose-go splits into words, which takes quadratic time.
func commandBytes(value any) (n int) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			n += commandBytes(item)
		}
	case map[string]any:
		for key, item := range value {
			if text, ok := item.(string); ok && (key == "command" || key == "entrypoint") {
				n += len(text)
			}
			n += commandBytes(item)
		}
	}
	return n
}

var portRange = regexp.MustCompile(`(\d+)-(\d+)(/\w+)?$`)

// countPorts counts the ports of a service before compose-go expands their ranges.
func (s *prescan) countPorts(at place, service string, ports any) error {
	list, _ := ports.([]any)
	count := 0
	for _, item := range list {
		count++
		if m := portRange.FindStringSubmatch(s.expand(at, item)); m != nil {
			first, _ := strconv.ParseUint(m[1], 10, 16) // compose-go rejects a larger number
			last, _ := strconv.ParseUint(m[2], 10, 16)
			count += max(0, int(last)-int(first))
		}
	}
	if most := int(api.LimitPorts.Most); count > most {
		return finalf("service %s: ports: it publishes %d ports, and the limit is %d: publish fewer ports, or use "+
			"network_mode: host", service, count, most)
	}
	if s.ports += count; s.ports > portsMax {
		return finalf("the stack publishes more than %d ports: publish fewer ports, or split the stack", portsMax)
	}
	return nil
}

// countAllPorts counts the ports of a file that extends names, except those of one service. compose-go also expands the
// ports of the file's unused services and jobs.
func (s *prescan) countAllPorts(at place, documents []mapping, except string) error {
	for _, document := range documents {
		for _, section := range []string{"services", "jobs"} {
			for _, name := range sorted(document.at(section)) {
				if section == "services" && name == except {
					continue
				}
				m, _ := document.at(section)[name].(map[string]any)
				if err := s.countPorts(at, name, m["ports"]); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
