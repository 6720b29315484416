//go:build lab

package compat

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// valuesByType contains values for the flag types that take no free text. A valid value is first.
var valuesByType = []struct {
	types  *regexp.Regexp
	values []string
}{
	{regexp.MustCompile(`^bool$`), []string{"true", "False"}},
	{regexp.MustCompile(`^(u?int\d*|float\d*|decimal)$`), []string{"2", "-1", "0"}},
	{regexp.MustCompile(`^duration$`), []string{"90s", "0", "-1s"}},
	{regexp.MustCompile(`^bytes$`), []string{"64M", "-1", "0", ""}},
}

// textValues are tried for every other flag.
var textValues = []string{"web", "", " Web ", "a=b"}

// valuesByTopic contains further values for the flags whose name, type or help text matches.
var valuesByTopic = []struct {
	topic  *regexp.Regexp
	values []string
}{
	{regexp.MustCompile(`(?i)\bip|addr|^dns(-add|-rm)? |subnet|gateway`), []string{"10.0.0.5", " 10.0.0.5", "FD00::5",
		"10.0.0.5/24"}},
	{regexp.MustCompile(`^(aux-address|add-host|host)`), []string{"a=10.0.0.5", "a=", "a:10.0.0.5"}},
	{regexp.MustCompile(`^mac-address`), []string{"02:00:00:00:00:0A", "02-00-00-00-00-0a"}},
	{regexp.MustCompile(`^(publish|expose)`), []string{"80", "0", "81:80/UDP", "80/", "80/a", "81-82:80", "0:80",
		"10.0.0.5:81:80", "[::1]::80", "80-80", "65536"}},
	{regexp.MustCompile(`(?i)volume|device|tmpfs`), []string{"/a", "/a:/b:ro", "web:/b", "./a:/b", "/dev/a:100"}},
	{regexp.MustCompile(`(?i)\bfile\b`), []string{"file", "-"}},
	{regexp.MustCompile(`^platform`), []string{"linux/arm64", "Linux/ARM64", "linux", "linux/amd64,linux/arm64"}},
	{regexp.MustCompile(`^filter`), []string{"label=a=b", "NAME=web", "dangling=true", "dangling=false", "until=1"}},
	{regexp.MustCompile(`^format`), []string{"json", "{{json .}}", "{{", "{{.Absent}}", "pretty", "raw", "table"}},
	{regexp.MustCompile(`^(since|until|tail|restart|signal|stop-signal) `), []string{"1", "2001-01-01", "no:1"}},
	{regexp.MustCompile(`^(ulimit|generic-resource|gpus|cap-)`), []string{"nofile=1:2", "a=1", "all"}},
	{regexp.MustCompile(`^detach-keys`), []string{"ctrl-a,a"}},
}

// optionValues are tried for every key of a flag that takes comma-separated options.
var optionValues = []string{"", " A ", "True", "f", "a=b,c", "10.0.0.5"}

// requiredOptions contains the options that a flag requires, by the flag's type or by the prefix of another option.
var requiredOptions = map[string]string{
	"mount": "dst=/b", "bind": "type=bind,src=/a,dst=/b", "tmpfs": "type=tmpfs,dst=/b",
	"image": "type=image,src=web,dst=/b", "network": "name=web", "port": "target=80", "secret": "src=web",
	"config": "src=web", "external-ca": "protocol=cfssl,url=a",
}

var (
	quotedWord = regexp.MustCompile(`"([a-z][a-z0-9-]*)"`)
	caseLine   = regexp.MustCompile(`(?m)^\s*(case .*:|\w+ += ".*")`)
)

// flagValues returns a function that generates the values of a flag.
func flagValues(t *testing.T) func(commandFlag) []string {
	out, err := exec.Command("go", "env", "GOMODCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	uses := map[string]int{}
	return func(f commandFlag) []string {
		for _, by := range valuesByType {
			if by.types.MatchString(f.Type) {
				return by.values
			}
		}
		values := slices.Clone(textValues)
		for _, by := range valuesByTopic {
			if by.topic.MatchString(f.Name + " " + f.Usage) {
				values = append(values, by.values...)
			}
		}
		values = append(values, quotedWords(f.Usage)...)
		if !strings.Contains(f.Source, "github.com/docker/cli@") {
			return values
		}
		if !filepath.IsAbs(f.Source) { // built with -trimpath
			f.Source = filepath.Join(strings.TrimSpace(string(out)), f.Source)
		}
		source, err := os.ReadFile(f.Source)
		if err != nil {
			t.Fatalf("read the parser of --%s: %v", f.Name, err)
		}
		if _, known := requiredOptions[f.Type]; known || f.Type == "gpu-request" {
			lists := optionLists(f, string(source))
			// The commands share the parser, so each command after the first tries a third of the lists.
			uses[f.Source]++
			if uses[f.Source] > 1 {
				lists = everyThird(lists, uses[f.Source])
			}
			return append(lists, values...)
		}
		return values
	}
}

// everyThird returns the first list, which is valid, and a third of the other lists.
func everyThird(lists []string, offset int) []string {
	kept := lists[:1:1]
	for i := 1 + offset%3; i < len(lists); i += 3 {
		kept = append(kept, lists[i])
	}
	return kept
}

func quotedWords(text string) (words []string) {
	for _, match := range quotedWord.FindAllStringSubmatch(text, -1) {
		words = append(words, match[1])
	}
	return slices.Compact(slices.Sorted(slices.Values(words)))
}

// optionLists returns lists of options. Their keys are the words in the switch statements and constants of the parser.
func optionLists(f commandFlag, source string) []string {
	lists := []string{requiredOptions[f.Type], " " + requiredOptions[f.Type] + " "}
	words := quotedWords(strings.Join(caseLine.FindAllString(source, -1), "\n"))
	for _, key := range words {
		required := requiredOptions[f.Type]
		if prefix, _, found := strings.Cut(key, "-"); found && requiredOptions[prefix] != "" {
			required = requiredOptions[prefix]
		}
		fields := []string{key, strings.ToUpper(key) + "=1"}
		for _, value := range optionValues {
			fields = append(fields, key+"="+value)
		}
		for _, value := range slices.Concat(words, []string{"udp", "host", "bind"}) {
			if !strings.Contains(value, "-") && strings.Contains("type mode protocol bind-recursive", key) {
				fields = append(fields, key+"="+value)
			}
		}
		for _, field := range fields {
			lists = append(lists, strings.TrimPrefix(required+","+quoteField(field), ","))
		}
	}
	return lists
}
