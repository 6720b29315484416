package main

import (
	"strings"
	"testing"

	"shoal/test/framework/lab"
)

// TestEveryTroubleIsTold checks that every host command in the usage text exists and has a success message.
func TestEveryTroubleIsTold(t *testing.T) {
	listed := 0
	for name, condition := range hostCommands {
		if condition.do == nil || condition.done == "" || strings.Contains(condition.done, "\n") {
			t.Errorf("%s says %q", name, condition.done)
		}
		listed += strings.Count(usage, " "+name+" HOST")
	}
	all := strings.Count(usage, " HOST")
	for _, withArguments := range []string{"exec", "renumber", "block", "unblock", "link", "cpu"} {
		all -= strings.Count(usage, " "+withArguments+" HOST")
	}
	if listed != all || listed != len(hostCommands) {
		t.Errorf("the usage lists %d commands for a host, %d of them are known, there are %d", all, listed,
			len(hostCommands))
	}
}

func TestHealed(t *testing.T) {
	for want, started := range map[string][]lab.Host{
		"all daemons were running, and all hosts are connected and thawed": nil,
		"restarted shoald on h1: all nodes are ready":                      {{Name: "h1"}},
		"restarted shoald on h1, h3: all nodes are ready":                  {{Name: "h1"}, {Name: "h3"}},
	} {
		if got := healed(started); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// TestSurplusArgumentsAreRefused before anything is done.
func TestSurplusArgumentsAreRefused(t *testing.T) {
	for _, line := range []string{"up -hosts 3 x", "down x", "heal x", "status x", "cut h3 x"} {
		err := run(t.Context(), t.TempDir(), strings.Fields(line))
		if err == nil || !strings.HasSuffix(err.Error(), `: unexpected argument "x"`) {
			t.Errorf("%s: %v", line, err)
		}
	}
}
