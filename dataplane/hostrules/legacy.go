package hostrules

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"shoal/dataplane/netfilter"
	"shoal/dataplane/ruleset"
	"shoal/overlay/netns"
)

// legacyTool is what reads and changes one table of iptables-legacy.
type legacyTool struct {
	family netfilter.Family
	table  string // as ruleset.Table has it
	names  string // the file that lists the tables in use, in /proc/thread-self/net
	// programs has the names of the program, to which "-restore" is appended for changes.
	programs []string
}

// legacyTools has the tables that forwarded packets pass, those that filter first.
var legacyTools = func() (out []legacyTool) {
	for _, table := range []string{"filter", "raw", "mangle", "nat"} {
		out = append(out,
			legacyTool{netfilter.IPv4, "ip " + table, "ip_tables_names", []string{"iptables-legacy", "iptables"}},
			legacyTool{netfilter.IPv6, "ip6 " + table, "ip6_tables_names", []string{"ip6tables-legacy", "ip6tables"}})
	}
	return out
}()

// name returns the table's name without its family.
func (t legacyTool) name() string {
	_, name, _ := strings.Cut(t.table, " ")
	return name
}

// legacyPause is the shortest time between two looks at the rules, since every look starts a program, and the kernel
// does not tell when they change. legacyTimeout bounds the program's run.
const (
	legacyPause   = 9 * time.Second
	legacyTimeout = 5 * time.Second
)

// legacy reads and changes the tables of iptables-legacy.
type legacy struct {
	at     time.Time // of the last look
	chains []ruleset.Chain
	err    error
}

// read returns the chains of the tables in use. On most hosts there is none, and then no program is started.
func (l *legacy) read(ctx context.Context, namespace string) ([]ruleset.Chain, error) {
	used := legacyInUse(namespace)
	if len(used) == 0 {
		*l = legacy{}
		return nil, nil
	}
	if time.Since(l.at) < legacyPause {
		return l.chains, l.err
	}
	*l = legacy{at: time.Now()}
	for _, t := range used {
		text, err := t.run(ctx, namespace, "", nil, "-w", "-t", t.name(), "-S")
		if err != nil {
			l.err = errors.Join(l.err, fmt.Errorf("read iptables-legacy rules: %w", err))
			continue
		}
		l.chains = append(l.chains, parseLegacy(t, text)...)
	}
	return l.chains, l.err
}

// legacyInUse returns the tables that a namespace has.
func legacyInUse(namespace string) []legacyTool {
	var used []legacyTool
	tables := map[string][]string{} // by the file that lists them
	for _, t := range legacyTools {
		if _, known := tables[t.names]; !known {
			tables[t.names] = tablesInUse(namespace, t.names)
		}
		if slices.Contains(tables[t.names], t.name()) {
			used = append(used, t)
		}
	}
	return used
}

// tablesInUse returns the tables that a file in the namespace's /proc/net lists.
func tablesInUse(namespace, file string) []string {
	var names []byte
	_ = netns.Do(namespace, func() (err error) { // the file exists only while the kernel module is loaded
		names, err = os.ReadFile("/proc/thread-self/net/" + file)
		return err
	})
	return strings.Fields(string(names))
}

// change applies a change in one transaction.
func (l *legacy) change(ctx context.Context, namespace string, change ruleset.Change) error {
	i := slices.IndexFunc(legacyTools, func(t legacyTool) bool { return t.table == change.Table.Name })
	if i < 0 {
		return fmt.Errorf("table %s does not exist", change.Table)
	}
	l.at = time.Time{}
	_, err := legacyTools[i].run(ctx, namespace, "-restore", []byte(legacyScript(change)), "-w", "-n")
	return err
}

// run starts the program in the namespace and returns its output.
func (t legacyTool) run(ctx context.Context, namespace, suffix string, input []byte, args ...string) (string, error) {
	program, err := t.find(ctx)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, legacyTimeout)
	defer cancel()
	var out, errs bytes.Buffer
	err = netns.Do(namespace, func() error {
		cmd := exec.CommandContext(ctx, program+suffix, args...)
		cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(input), &out, &errs
		return cmd.Run()
	})
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", program+suffix, strings.Join(args, " "), err,
			strings.TrimSpace(errs.String()))
	}
	return out.String(), nil
}

// find returns the program that has the tables of iptables-legacy. On some systems that is iptables itself.
func (t legacyTool) find(ctx context.Context) (string, error) {
	for _, name := range t.programs {
		version, err := exec.CommandContext(ctx, name, "-V").Output()
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil && !strings.Contains(string(version), "nf_tables") {
			return name, nil
		}
	}
	return "", fmt.Errorf("the host has iptables-legacy rules, but %s is not installed: install it so that Shoal can "+
		"read them",
		t.programs[0])
}

// legacyScript returns a change as input of iptables-restore. Rules are changed from the last one on, so that the
// numbers of those before them stay as they are.
func legacyScript(change ruleset.Change) string {
	type edit struct {
		at   ruleset.RuleRef
		line string
	}
	var edits []edit
	for _, p := range change.Call {
		line := fmt.Sprintf("-I %s %d -j %s", p.Chain, p.Before, change.Chain)
		if p.Before == 0 {
			line = fmt.Sprintf("-A %s -j %s", p.Chain, change.Chain)
			p.Before = ^uint64(0)
		}
		edits = append(edits, edit{ruleset.RuleRef{Chain: p.Chain, ID: p.Before}, line})
	}
	for _, r := range change.Delete {
		edits = append(edits, edit{r, fmt.Sprintf("-D %s %d", r.Chain, r.ID)})
	}
	slices.SortStableFunc(edits, func(a, b edit) int { return cmp.Compare(b.at.ID, a.at.ID) })
	lines := []string{"*" + legacyTool{table: change.Table.Name}.name()}
	if change.Write {
		lines = append(lines, ":"+change.Chain+" - [0:0]") // creates or empties it
		for _, r := range change.Own {
			lines = append(lines, fmt.Sprintf("-A %s %s -j ACCEPT", change.Chain, legacyOptions(r)))
		}
	}
	for _, e := range edits {
		lines = append(lines, e.line)
	}
	if change.Remove {
		lines = append(lines, "-F "+change.Chain, "-X "+change.Chain)
	}
	return strings.Join(append(lines, "COMMIT", ""), "\n")
}

// legacyOptions returns the conditions of a rule in one of Shoal's chains.
func legacyOptions(r ruleset.Rule) string {
	var options []string
	for _, c := range r.If {
		switch value := c.In[0].Low; c.Field {
		case ruleset.InLink:
			options = append(options, "-i "+linkName(value))
		case ruleset.OutLink:
			options = append(options, "-o "+linkName(value))
		case ruleset.Protocol:
			options = append(options, fmt.Sprint("-p ", value[0]))
		default:
			options = append(options, fmt.Sprint("--dport ", binary.BigEndian.Uint16(value)))
		}
	}
	return strings.Join(options, " ")
}
