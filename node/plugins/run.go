package plugins

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/moby/moby/api/types/events"

	"shoal/control/api"
	"shoal/internal/wait"
	"shoal/node/runtime"
	"shoal/node/volume"
)

const (
	// answerTimeout is how long a plugin may take to listen on its socket, unless the user says otherwise.
	answerTimeout = 10 * time.Second
	// lookPause is the time between two looks at a plugin's socket.
	lookPause = 50 * time.Millisecond
	// stopGrace is how long a plugin may take to end by itself.
	stopGrace = 10 * time.Second
	// A plugin that ends is started again after minPause. The pause doubles while the plugin lives less than maxPause.
	minPause, maxPause = time.Second, time.Minute
)

// Enable starts a plugin and waits until it listens on its socket, for at most timeout, 0 for the default. If it does
// not, it stays disabled.
func (s *Store) Enable(ctx context.Context, ref string, timeout time.Duration) error {
	r, unlock, err := s.take(ctx, ref)
	if err != nil {
		return err
	}
	defer unlock()
	if err := r.usable(); err != nil {
		return err
	}
	if r.Enabled {
		return api.Errorf(api.Conflict, "plugin already enabled: plugin %s is enabled", r.Name)
	}
	if timeout <= 0 {
		timeout = answerTimeout
	}
	err = s.launch(ctx, r)
	if err == nil {
		err = s.awaitSocket(ctx, r, timeout)
	}
	if err == nil {
		r, err = s.change(r, func(r *record) { r.Enabled = true })
	}
	if err != nil {
		err = api.Errorf(api.KindOf(err), "enable plugin %s: %w", r.Name, err)
		return errors.Join(err, s.halt(context.WithoutCancel(ctx), r))
	}
	s.keep(r)
	s.emit(events.ActionEnable, r)
	return nil
}

// Disable stops a plugin. It refuses one that has volumes, unless force is set.
func (s *Store) Disable(ctx context.Context, ref string, force bool) error {
	r, unlock, err := s.take(ctx, ref)
	if err != nil {
		return err
	}
	defer unlock()
	if !r.Enabled {
		return api.Errorf(api.Conflict, "plugin is already disabled: plugin %s found but disabled", r.Name)
	}
	if !force {
		if err := s.checkUnused(ctx, r); err != nil {
			return err
		}
	}
	if r, err = s.change(r, func(r *record) { r.Enabled = false }); err != nil {
		return err
	}
	if err := s.halt(context.WithoutCancel(ctx), r); err != nil {
		return err
	}
	s.emit(events.ActionDisable, r)
	return nil
}

// Start starts the enabled plugins that do not run, and waits until all of them listen, for at most answerTimeout.
// From then on each is started again whenever it ends. What a crash has left of the others is removed.
func (s *Store) Start(ctx context.Context) error {
	var restored sync.WaitGroup
	defer restored.Wait()
	known := map[string]bool{}
	for _, r := range s.all() {
		known[r.ID] = true
		restored.Go(func() { s.restore(ctx, r) })
	}
	list, err := s.cfg.Runtime.List(ctx)
	for _, c := range list {
		if c.Labels[runtime.PluginLabel] != "" && !known[c.ID] {
			err = errors.Join(err, s.cfg.Runtime.Remove(ctx, c.ID))
		}
	}
	return err
}

// restore brings a plugin into the state that its record says.
func (s *Store) restore(ctx context.Context, r *record) {
	if !r.Enabled {
		if err := s.halt(ctx, r); err != nil {
			s.cfg.Logger.Warn("failed to clean up a disabled plugin", "plugin", r.Name, "error", err)
		}
		return
	}
	if err := s.resume(ctx, r); err != nil {
		s.cfg.Logger.Warn("failed to start an enabled plugin, will retry", "plugin", r.Name, "error", err)
	}
	s.keep(r)
}

// Halt stops all plugins, and unmounts what they have mounted. Those that are enabled run again after the next Start.
func (s *Store) Halt(ctx context.Context) error {
	var errs []error
	for _, r := range s.all() {
		errs = append(errs, s.halt(ctx, r))
	}
	return errors.Join(errs...)
}

// resume starts a plugin unless it runs since an earlier run of the node.
func (s *Store) resume(ctx context.Context, r *record) error {
	if st, err := s.cfg.Runtime.Get(ctx, r.ID); err != nil || st.State != runtime.Running {
		if err := s.launch(ctx, r); err != nil {
			return err
		}
	}
	return s.awaitSocket(ctx, r, answerTimeout)
}

// keep starts the plugin again whenever it ends, until stops has been called for it.
func (s *Store) keep(r *record) {
	ctx, cancel := context.WithCancel(s.ctx)
	done := make(chan struct{})
	s.mu.Lock()
	s.stops[r.ID] = func() { cancel(); <-done }
	s.mu.Unlock()
	s.wg.Go(func() {
		defer close(done)
		defer cancel()
		backoff := wait.Backoff{Min: minPause, Max: maxPause}
		for pause := minPause; ; pause = backoff.Next(pause) {
			since := time.Now()
			st, err := s.cfg.Runtime.Wait(ctx, r.ID)
			if ctx.Err() != nil {
				return
			}
			if time.Since(since) > maxPause {
				pause = minPause
			}
			s.cfg.Logger.Warn("plugin exited, restarting it", "plugin", r.Name, "exit code", st.ExitCode,
				"error", err, "output", s.output(r), "pause", pause)
			if wait.Sleep(ctx, pause) != nil {
				return
			}
			if err := s.launch(ctx, r); err != nil {
				s.cfg.Logger.Warn("failed to start a plugin", "plugin", r.Name, "error", err)
			}
		}
	})
}

// halt ends a plugin's container, and unmounts what the plugin has mounted. It may be repeated.
func (s *Store) halt(ctx context.Context, r *record) error {
	s.mu.Lock()
	stop := s.stops[r.ID]
	delete(s.stops, r.ID)
	s.mu.Unlock()
	if stop != nil {
		stop()
	}
	if err := s.cfg.Runtime.Stop(ctx, r.ID, "", stopGrace); err != nil && api.KindOf(err) != api.NotFound {
		return fmt.Errorf("stop plugin %s: %w", r.Name, err)
	}
	if err := s.cfg.Runtime.Remove(ctx, r.ID); err != nil {
		return fmt.Errorf("stop plugin %s: %w", r.Name, err)
	}
	return errors.Join(volume.UnmountBelow(s.ctx, s.cfg.Kernel, s.dir(r.ID)), removeAll(s.socketDir(r)))
}

// awaitSocket waits until the plugin listens on its socket.
func (s *Store) awaitSocket(ctx context.Context, r *record, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		conn, err := (&net.Dialer{}).DialContext(ctx, "unix", s.socket(r))
		if err == nil {
			return conn.Close()
		}
		st, gone := s.cfg.Runtime.Get(ctx, r.ID)
		if gone != nil || st.State != runtime.Running {
			return api.Errorf(api.Invalid, "the plugin exited with code %d, and %s", st.ExitCode, s.output(r))
		}
		if wait.Sleep(ctx, lookPause) != nil {
			return api.Errorf(api.Unavailable, "the plugin is not listening on its socket %s, and %s",
				r.Config.Interface.Socket, s.output(r))
		}
	}
}
