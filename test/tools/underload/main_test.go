package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"shoal/test/framework/load"
)

func TestSplit(t *testing.T) {
	addresses, command := split([]string{"h1:80", "7@10.0.1.2:80", "--", "echo", "--"})
	if !slices.Equal(addresses, []string{"h1:80", "7@10.0.1.2:80"}) || !slices.Equal(command, []string{"echo", "--"}) {
		t.Errorf("%q and %q", addresses, command)
	}
	if _, command := split([]string{"h1:80"}); command != nil {
		t.Errorf("there is no command, not %q", command)
	}
}

// serve answers as a service of two tasks, after lose has had the request.
func serve(t *testing.T, lose http.HandlerFunc) (address string) {
	t.Helper()
	var asked atomic.Int64
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		lose(w, r)
		fmt.Fprintf(w, "task=web.%d\n", asked.Add(1)%2)
	}))
	t.Cleanup(service.Close)
	return service.Listener.Addr().String()
}

// TestLostRequestsCount leaves one request without an answer, and ends the command only then.
func TestLostRequestsCount(t *testing.T) {
	lost := filepath.Join(t.TempDir(), "lost")
	var asked atomic.Bool
	address := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		if asked.Swap(true) {
			return
		}
		<-r.Context().Done() // the client has given up
		if err := os.WriteFile(lost, nil, 0o600); err != nil {
			t.Error(err)
		}
	})
	var out strings.Builder
	command := []string{"sh", "-c", `until [ -e "$0" ]; do sleep 0.01; done; echo done`, lost}
	if err := run(t.Context(), &out, 2, []string{address}, command); err != nil {
		t.Fatal(err)
	}
	if text := out.String(); !strings.HasPrefix(text, "done\n") ||
		!strings.Contains(text, " × at "+address+": no answer in time") || strings.Contains(text, "; 0 of ") {
		t.Error(text)
	}
}

func TestCommandFails(t *testing.T) {
	address := serve(t, func(http.ResponseWriter, *http.Request) {})
	err := run(t.Context(), io.Discard, 2, []string{address}, []string{"sh", "-c", "exit 3"})
	if exit, failed := errors.AsType[*exec.ExitError](err); !failed || exit.ExitCode() != 3 {
		t.Errorf("%v, want the command's exit status", err)
	}
}

func TestWholeWantsExactlyThatManyTasks(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	asked := 0
	two := &load.Route{Name: "at a service", Ask: func(context.Context) (string, error) {
		if asked++; asked == 100 {
			cancel()
		}
		return fmt.Sprint("web.", asked%2), nil
	}}
	if err := whole(ctx, 2, []*load.Route{two}); err != nil {
		t.Error(err)
	}
	for _, wrong := range []int{1, 3} {
		err := whole(ctx, wrong, []*load.Route{two})
		if err == nil || !strings.Contains(err.Error(), "2 tasks respond") {
			t.Errorf("2 tasks respond, not %d: %v", wrong, err)
		}
	}
}
