package ui

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"

	stackoptions "github.com/docker/cli/cli/command/stack/options"
	"github.com/docker/docker/client"

	"shoal/cmd/netctl/stackfile"
)

// pageDeployment keeps the digest of an image whose name stays, so that a deployment does what its plan has shown.
var pageDeployment = stackoptions.Deploy{ResolveImage: "changed"}

var stackName = regexp.MustCompile(`^[A-Za-z0-9][\w-]{0,61}$`)

// inTurn lets each person work on one Compose file at a time: a large one takes much memory.
func (s *Server) inTurn(work func(*http.Request, daemon) (any, error)) func(*http.Request, daemon) (any, error) {
	return func(r *http.Request, d daemon) (any, error) {
		release, err := s.turns.Acquire(r.Context(), d.token, 1)
		if err != nil {
			return nil, fmt.Errorf("wait for your other stack previews and deployments: %w", err)
		}
		defer release()
		return work(r, d)
	}
}

// clientOf returns docker's client on a transport. It has none of netctl's settings.
func clientOf(transport http.RoundTripper) (client.APIClient, error) {
	return client.NewClientWithOpts(client.WithHost("tcp://shoal"),
		client.WithHTTPClient(&http.Client{Transport: transport, CheckRedirect: client.CheckRedirect}))
}

func stackFile(r *http.Request, d daemon) (any, error) {
	return composeFile(r, d, stackfile.Write, r.PathValue("name"))
}

func serviceFile(r *http.Request, d daemon) (any, error) {
	return composeFile(r, d, stackfile.WriteService, r.PathValue("id"))
}

func composeFile(r *http.Request, d daemon,
	write func(context.Context, client.APIClient, string) ([]byte, []string, error), name string) (any, error) {
	c, err := clientOf(readOnly{daemon: d})
	if err != nil {
		return nil, err
	}
	text, notes, err := write(r.Context(), c, name)
	return struct {
		File  string
		Notes []string `json:",omitempty"`
	}{string(text), notes}, err
}

// readOnly is a transport that changes nothing, whatever docker/cli asks of it.
type readOnly struct {
	daemon
	registries bool // whether the node may call one
}

// RoundTrip implements http.RoundTripper.
func (t readOnly) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet || !t.registries && strings.Contains(r.URL.Path, "/distribution/") {
		return nil, refusef(http.StatusForbidden, "%s %s is not allowed in a read-only operation", r.Method, r.URL.Path)
	}
	return t.daemon.RoundTrip(r)
}

func pastedStack(r *http.Request) (*stackfile.Stack, error) {
	name := r.PathValue("name")
	if !stackName.MatchString(name) {
		return nil, refusef(http.StatusBadRequest, "invalid stack name %q: use up to 62 letters, digits, "+
			"dashes and underscores", name)
	}
	body, err := readBody(r)
	if err != nil {
		return nil, err
	}
	var pasted struct{ File string }
	if err := json.Unmarshal(body, &pasted); err != nil {
		return nil, refusef(http.StatusBadRequest, `the request body must be {"File": TEXT}: %v`, err)
	}
	stack, err := stackfile.LoadPasted(r.Context(), name, pasted.File)
	if err != nil {
		return nil, refusef(http.StatusBadRequest, "%v", err)
	}
	return stack, nil
}

func (s *Server) plan(r *http.Request, d daemon) (any, error) {
	stack, err := pastedStack(r)
	if err != nil {
		return nil, err
	}
	c, err := clientOf(readOnly{d, s.write})
	if err != nil {
		return nil, err
	}
	if err := check(r.Context(), stack, d); err != nil {
		return nil, err
	}
	return stack.Plan(r.Context(), stackfile.Client(c, io.Discard), pageDeployment)
}

// check lets the managers validate a stack. It changes nothing.
func check(ctx context.Context, stack *stackfile.Stack, d daemon) error {
	c, err := clientOf(readOnly{daemon: d})
	if err != nil {
		return err
	}
	err = stack.Check(ctx, stackfile.Client(c, io.Discard), d, pageDeployment.Prune)
	if errors.As(err, new(stackfile.RejectedError)) {
		return refusef(http.StatusBadRequest, "%v", err)
	}
	return err
}

func deploy(r *http.Request, d daemon) (any, error) {
	stack, err := pastedStack(r)
	if err != nil {
		return nil, err
	}
	c, err := clientOf(d)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), answerTimeout) // a closed tab leaves no half
	defer cancel()
	if err := check(ctx, stack, d); err != nil {
		return nil, err
	}
	var out strings.Builder
	err = stack.Deploy(ctx, stackfile.Client(c, &out), pageDeployment)
	if err != nil && out.Len() > 0 {
		err = fmt.Errorf("%w\nOutput before the failure:\n%s", err, strings.TrimSpace(out.String()))
	}
	lines := strings.FieldsFunc(out.String(), func(r rune) bool { return r == '\n' })
	return struct{ Output []string }{append(stack.Notes, lines...)}, err
}
