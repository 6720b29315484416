package engineapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
)

func (a *API) mountExec(rt *wire.Router) {
	rt.Handle(routes.ExecCreate, a.createExec)
	rt.Handle(routes.ExecStart, a.startExec)
	rt.Handle(routes.ExecResize, a.resizeExec)
	rt.Handle(routes.ExecInspect, a.inspectExec)
}

// createExec remembers which program a client wants to run in a container. The client starts it with another request.
func (a *API) createExec(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	var req container.ExecCreateRequest
	if err := wire.ReadJSON(r, &req); err != nil {
		return err
	}
	if len(req.Cmd) == 0 || req.Cmd[0] == "" {
		return api.Errorf(api.Invalid, "No exec command specified")
	}
	keys, err := detachKeys(req.DetachKeys)
	if err != nil {
		return err
	}
	c, err := a.catalog.FindStarted(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	if err := canRun(c.Status); err != nil {
		return err
	}
	e, err := a.execs.add(c.ID, req, keys, time.Now())
	if err != nil {
		return err
	}
	a.emitExec(events.ActionExecCreate, c.Status, e, nil)
	return wire.WriteJSON(w, http.StatusCreated, container.ExecCreateResponse{ID: e.id})
}

// canRun refuses to run a program in a container that does not run, or that is paused.
func canRun(c runtime.Status) error {
	switch {
	case c.State != runtime.Running:
		return runtime.NotRunning(c.ID)
	case c.Paused:
		return runtime.Paused(c.ID)
	}
	return nil
}

func (a *API) emitExec(action events.Action, c runtime.Status, e *execution, more map[string]string) {
	attributes := map[string]string{"execID": e.id}
	maps.Copy(attributes, more)
	if action == events.ActionExecCreate || action == events.ActionExecStart {
		action += events.Action(": " + strings.Join(e.request.Cmd, " "))
	}
	a.cfg.Runtime.Emit(action, c, attributes)
}

// startExec starts the program and connects the client to its streams, or answers at once if the client wants none.
func (a *API) startExec(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	var req container.ExecStartRequest
	if err := wire.ReadJSON(r, &req); err != nil {
		return err
	}
	e, c, err := a.findExec(r.Context(), vars["id"])
	if err == nil {
		err = canRun(c)
	}
	if err != nil {
		return err
	}
	if err := a.execs.begin(e); err != nil {
		return rejectSecondStart(w, r, req, err)
	}
	process := processOf(&e.request)
	if size := req.ConsoleSize; size != nil {
		process.Height, process.Width = uint32(size[0]), uint32(size[1])
	}
	if req.Detach {
		program, err := a.runExec(r.Context(), c, e, process)
		if err != nil {
			return err
		}
		return program.Close()
	}
	conn, err := wire.Hijack(w, r, req.Tty)
	if err != nil {
		a.execs.end(e, exitNotStarted, time.Now())
		return err
	}
	s := &attachSession{
		conn: conn, tty: e.request.Tty, stdinOnce: true, keys: e.keys,
		stdin: e.request.AttachStdin, stdout: e.request.AttachStdout, stderr: e.request.AttachStderr,
	}
	if !req.Tty { // what the client expects to read, whether or not the program has a terminal
		s.frames = wire.NewFrames(conn)
	}
	if s.streams, err = a.runExec(conn.Client(), c, e, process); err != nil {
		// The client has its answer already, so it reads the error as output, and the exit code later.
		return errors.Join(s.give(runtime.Stdout, []byte(err.Error()+"\r\n")), conn.Finish())
	}
	if s.run() {
		a.emitExec(events.ActionExecDetach, c, e, nil)
	}
	return conn.Finish()
}

// rejectSecondStart responds to the start of an exec that was already started. Like Docker, it sends an attached client
// a successful response with the error as output. Compose and Tilt start each exec twice, and fail on an error status.
func rejectSecondStart(w http.ResponseWriter, r *http.Request, req container.ExecStartRequest, cause error) error {
	if req.Detach {
		return cause
	}
	conn, err := wire.Hijack(w, r, req.Tty)
	if err != nil {
		return err
	}
	s := &attachSession{conn: conn, stdout: true}
	if !req.Tty {
		s.frames = wire.NewFrames(conn)
	}
	return errors.Join(s.give(runtime.Stdout, []byte(cause.Error()+"\r\n")), conn.Finish())
}

// processOf returns what the runtime is to start.
func processOf(req *container.ExecCreateRequest) runtime.Process {
	p := runtime.Process{
		Args: req.Cmd, Env: req.Env, WorkingDir: req.WorkingDir, User: req.User, Privileged: req.Privileged,
		Stdin: req.AttachStdin, TTY: req.Tty,
	}
	if size := req.ConsoleSize; size != nil {
		p.Height, p.Width = uint32(size[0]), uint32(size[1])
	}
	return p
}

const (
	// startTimeout bounds the start of a program in a container.
	startTimeout = 30 * time.Second
	// startsMax bounds the programs that the node starts at once for clients; the others wait. Each takes several
	// processes of runc, and threads of the daemon, of which Go allows 10,000.
	startsMax = 32
)

// runExec starts the program when it is its turn, and notes its exit code when it ends. A program whose client has
// gone before is not started.
func (a *API) runExec(client context.Context, c runtime.Status, e *execution, p runtime.Process) (runtime.Program,
	error) {
	select {
	case a.starts <- struct{}{}:
		defer func() { <-a.starts }()
	case <-client.Done():
		a.execs.end(e, exitNotStarted, time.Now())
		return nil, fmt.Errorf("start an exec process in container %s: the client disconnected: %w", c.ID, client.Err())
	}
	a.emitExec(events.ActionExecStart, c, e, nil)
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	program, err := a.cfg.Runtime.StartProcess(ctx, c.ID, p)
	if err != nil {
		a.execs.end(e, startExitCode(err), time.Now())
		return nil, err
	}
	a.execs.running(e, program)
	go func() {
		code, err := program.Wait(context.Background())
		if err != nil { // the node is stopping
			return
		}
		a.execs.end(e, code, time.Now())
		a.emitExec(events.ActionExecDie, c, e, map[string]string{"exitCode": strconv.Itoa(code)})
	}()
	return program, nil
}

// Exit codes of programs that did not start, as shells and Docker have them.
const (
	exitNotStarted = 126
	exitNotFound   = 127
)

// startExitCode returns the exit code that stands for an error of the runtime.
func startExitCode(err error) int {
	for _, text := range []string{"executable file not found", "no such file or directory"} {
		if strings.Contains(err.Error(), text) {
			return exitNotFound
		}
	}
	return exitNotStarted
}

func (a *API) resizeExec(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	e, _, err := a.findExec(r.Context(), vars["id"])
	if err != nil {
		return err
	}
	width, height, err := terminalSize(r)
	if err != nil {
		return err
	}
	program := a.execs.started(r.Context(), e)
	if program == nil {
		return api.Errorf(api.Conflict, "exec process %s is not started", e.id)
	}
	if err := program.Resize(r.Context(), width, height); err != nil {
		return err
	}
	w.WriteHeader(http.StatusOK)
	return nil
}

func (a *API) inspectExec(w http.ResponseWriter, _ *http.Request, vars map[string]string) error {
	e := a.execs.get(vars["id"])
	if e == nil {
		return noSuchExec(vars["id"])
	}
	program, code := a.execs.state(e)
	out := container.ExecInspectResponse{
		ID: e.id, ContainerID: e.container, ExitCode: code, Running: program != nil && code == nil, DetachKeys: e.keys,
		OpenStdin: e.request.AttachStdin, OpenStdout: e.request.AttachStdout, OpenStderr: e.request.AttachStderr,
		ProcessConfig: &container.ExecProcessConfig{
			Tty: e.request.Tty, Entrypoint: e.request.Cmd[0], Arguments: e.request.Cmd[1:],
			Privileged: &e.request.Privileged, User: e.request.User,
		},
	}
	if program != nil {
		out.Pid = program.PID()
	}
	return wire.WriteJSON(w, http.StatusOK, out)
}

func noSuchExec(id string) error { return api.Errorf(api.NotFound, "No such exec instance: %s", id) }

// findExec returns a program and its container.
func (a *API) findExec(ctx context.Context, id string) (*execution, runtime.Status, error) {
	e := a.execs.get(id)
	if e == nil {
		return nil, runtime.Status{}, noSuchExec(id)
	}
	c, err := a.cfg.Runtime.Get(ctx, e.container)
	if err != nil {
		return nil, c, fmt.Errorf("find the container of exec instance %s: %w", id, err)
	}
	return e, c, nil
}
