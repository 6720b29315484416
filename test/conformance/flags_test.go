//go:build lab

package conformance

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"shoal/test/framework/labtest"
)

// commandsPage tells users what becomes of every command and flag of the docker CLI.
const commandsPage = "../../docs/reference/docker-commands.md"

// classes are what can become of a command or flag, in the order in which the page counts them.
var classes = []string{"same", "differs", "client", "refused"}

// flagRow is a row of the page. It is about those of its flags that each command has.
type flagRow struct {
	commands []string
	// flags have an example value each, "" for a flag without one. all stands for every flag of the commands.
	flags []example
	all   bool
	class string
	// words say how something differs, or are the answer that refuses it.
	words string
}

type example struct{ flag, value string }

var code = regexp.MustCompile("`([^`]+)`")

// flagRows reads the tables of the page that have commands in them.
func flagRows(t *testing.T) (rows []flagRow) {
	t.Helper()
	raw, err := os.ReadFile(commandsPage)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(raw)) {
		if !strings.HasPrefix(line, "| `") {
			continue
		}
		cells := strings.Split(strings.Trim(strings.TrimSpace(line), "|"), "|")
		if len(cells) != 3 {
			t.Fatalf("%d cells, not 3: %s", len(cells), line)
		}
		r := flagRow{all: strings.TrimSpace(cells[1]) == "all"}
		r.class, r.words, _ = strings.Cut(strings.TrimSpace(cells[2]), ": ")
		if explained := r.class == "differs" || r.class == "refused"; !slices.Contains(classes, r.class) ||
			explained != (r.words != "") {
			t.Fatalf("neither same nor client, and nothing is said about how it differs, or is refused: %s", line)
		}
		for _, name := range code.FindAllStringSubmatch(cells[0], -1) {
			r.commands = append(r.commands, name[1])
		}
		for _, text := range code.FindAllStringSubmatch(cells[1], -1) {
			flag, value, _ := strings.Cut(text[1], " ")
			r.flags = append(r.flags, example{flag, value})
		}
		rows = append(rows, r)
	}
	return rows
}

// covers reports whether the row says what becomes of a command's flag.
func (r flagRow) covers(command, flag string) bool {
	return slices.Contains(r.commands, command) &&
		(r.all || slices.ContainsFunc(r.flags, func(e example) bool { return e.flag == flag }))
}

// classOf returns what becomes of a command's flag. Values of it may be refused although others work.
func classOf(rows []flagRow, command, flag string) (string, error) {
	var found []string
	for _, r := range rows {
		if r.covers(command, flag) {
			found = append(found, r.class)
		}
	}
	works := slices.DeleteFunc(slices.Clone(found), func(class string) bool { return class == "refused" })
	switch {
	case len(found) == 0:
		return "", fmt.Errorf("%s does not have docker %s %s: let it work, or refuse it", commandsPage, command, flag)
	case len(works) > 1:
		return "", fmt.Errorf("%s says of docker %s %s that it is %q", commandsPage, command, flag, works)
	case len(works) == 1:
		return works[0], nil
	}
	return "refused", nil
}

// classOfCommand returns what becomes of a command, "" if the page does not have it. It is what its row without flags
// says, or else the first row that does not refuse something. A command of which all is refused is refused.
func classOfCommand(rows []flagRow, command string) (class string) {
	for _, r := range rows {
		switch {
		case !slices.Contains(r.commands, command):
		case len(r.flags) == 0 && !r.all:
			return r.class
		case class == "" || class == "refused":
			class = r.class
		}
	}
	return class
}

// newestCLI returns the docker that test/tools/setup/packages has built.
func newestCLI(t *testing.T) client {
	t.Helper()
	for _, c := range clients(t) {
		if c.dir == filepath.Join(labtest.Cache(t), "docker", "29") {
			return c
		}
	}
	t.Fatal("there is no docker 29: test/tools/setup/packages conformance builds it")
	return client{}
}

// flagsOf returns the flags of each command of the CLI.
func flagsOf(t *testing.T, cli client) map[string][]string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), filepath.Join(cli.dir, "docker"), "print-commands").Output()
	if err != nil {
		t.Fatalf("the CLI does not print its commands: %v", err)
	}
	all := map[string][]string{}
	for line := range strings.Lines(string(out)) {
		command, flags, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		all[command] = strings.Fields(flags)
	}
	if len(all["run"]) < 50 {
		t.Fatalf("docker run has the flags %q only", all["run"])
	}
	return all
}

// TestCommands: the page has every command and flag of the CLI and no other, says one thing about each, and counts
// them.
func TestCommands(t *testing.T) {
	rows, commands := flagRows(t), flagsOf(t, newestCLI(t))
	ofCommands, ofFlags := map[string]int{}, map[string]int{}
	for _, command := range slices.Sorted(maps.Keys(commands)) {
		class := classOfCommand(rows, command)
		if class == "" {
			t.Errorf("%s does not have docker %s: let it work, or refuse it", commandsPage, command)
		}
		ofCommands[class]++
		for _, flag := range commands[command] {
			class, err := classOf(rows, command, flag)
			if err != nil {
				t.Error(err)
			}
			ofFlags[class]++
		}
	}
	for _, r := range rows {
		r.checkExists(t, commands)
	}
	raw, err := os.ReadFile(commandsPage)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{countRow("commands", ofCommands), countRow("flags", ofFlags)} {
		if !strings.Contains(string(raw), want) {
			t.Errorf("%s does not count right: it lacks the line\n%s", commandsPage, want)
		}
	}
}

// checkExists checks that the CLI has each command of the row, and each flag with one of them.
func (r flagRow) checkExists(t *testing.T, commands map[string][]string) {
	t.Helper()
	var flags []string
	for _, command := range r.commands {
		own, exists := commands[command]
		if !exists {
			t.Errorf("%s: there is no docker %s", commandsPage, command)
		}
		flags = append(flags, own...)
	}
	for _, e := range r.flags {
		if strings.HasPrefix(e.flag, "--") && !slices.Contains(flags, e.flag) {
			t.Errorf("%s: docker %s has no flag %s", commandsPage, r.commands[0], e.flag)
		}
	}
}

// countRow returns the line of the page's first table that counts commands or flags.
func countRow(what string, n map[string]int) string {
	line, sum := "| "+what+" |", 0
	for _, class := range classes {
		line += fmt.Sprintf(" %d |", n[class])
		sum += n[class]
	}
	return line + fmt.Sprintf(" %d |", sum)
}
