package engineapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
)

// topContainer lists the processes of a container with the node's ps, whose options the client may choose.
func (a *API) topContainer(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	c, err := a.catalog.FindStarted(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	pids, err := a.cfg.Runtime.PIDs(r.Context(), c.ID)
	if err != nil {
		return err
	}
	asked := r.URL.Query().Get("ps_args")
	if alias := aliasOfPID.FindStringSubmatch(asked); alias != nil && alias[1] != "pid" {
		return api.Errorf(api.Invalid, "specifying %q is not allowed: the PID column is needed to identify the "+
			"container's processes", alias[0])
	}
	options := strings.Fields(asked)
	if len(options) == 0 {
		options = []string{"-ef"}
	}
	text, err := ps(r.Context(), options, pids)
	if err != nil {
		return err
	}
	out, err := processesOf(text, pids)
	if err != nil {
		return err
	}
	a.cfg.Runtime.Emit(events.ActionTop, c.Status, nil)
	return wire.WriteJSON(w, http.StatusOK, out)
}

// aliasOfPID matches an option of ps that shows another column under the name PID.
var aliasOfPID = regexp.MustCompile(`([a-z]*)\s*=\s*PID`)

// ps runs ps for some processes. A few options, such as f, do not go with a choice of processes: then ps lists all.
func ps(ctx context.Context, options []string, pids []int) (string, error) {
	if _, err := exec.LookPath("ps"); err != nil {
		return "", api.Errorf(api.Unavailable,
			"docker top requires ps on the container's node: install procps")
	}
	ids := make([]string, len(pids))
	for i, pid := range pids {
		ids[i] = strconv.Itoa(pid)
	}
	out, err := exec.CommandContext(ctx, "ps", append(slices.Clone(options), "-q"+strings.Join(ids, ","))...).Output()
	if err != nil {
		out, err = exec.CommandContext(ctx, "ps", options...).Output()
	}
	var failed *exec.ExitError
	if errors.As(err, &failed) {
		reason, _, _ := strings.Cut(strings.TrimSpace(string(failed.Stderr)), "\n")
		return "", api.Errorf(api.Invalid, "ps %s: %s", strings.Join(options, " "), reason)
	}
	if err != nil {
		return "", fmt.Errorf("run ps: %w", err)
	}
	return string(out), nil
}

// processesOf returns the lines of ps that belong to the processes. A line that has - for a process id is a thread of
// the process before it.
func processesOf(text string, pids []int) (out container.TopResponse, err error) {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	out.Titles, out.Processes = strings.Fields(lines[0]), [][]string{}
	at := slices.Index(out.Titles, "PID")
	if at < 0 {
		return out, api.Errorf(api.Invalid, "Couldn't find PID field in ps output: choose options that show it")
	}
	inContainer := false
	for _, line := range lines[1:] {
		fields := strings.FieldsFunc(line, func(c rune) bool { return c == ' ' || c == '\t' })
		if len(fields) < len(out.Titles) {
			continue
		}
		if fields[at] != "-" {
			pid, err := strconv.Atoi(fields[at])
			if err != nil {
				return out, api.Errorf(api.Invalid, "Unexpected pid '%s' in ps output: choose other options",
					fields[at])
			}
			inContainer = slices.Contains(pids, pid)
		}
		if inContainer { // the command, which comes last, may have spaces
			last := len(out.Titles) - 1
			out.Processes = append(out.Processes, append(fields[:last:last], strings.Join(fields[last:], " ")))
		}
	}
	return out, nil
}
