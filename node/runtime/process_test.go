package runtime

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestWithoutDeadline(t *testing.T) {
	ctx, stop := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer stop()
	calls, cancel := withoutDeadline(ctx)
	defer cancel()
	if at, ok := calls.Deadline(); ok {
		t.Errorf("containerd would end the request by itself at %v", at)
	}
	<-calls.Done()
	if ctx.Err() == nil {
		t.Error("the request ended before the caller's context")
	}
}

// slowStart is a container in which each program takes a minute to start, and then runs for a time.
type slowStart struct {
	Processes
	runs time.Duration
}

type slowProgram struct {
	Program
	exits time.Time
}

func (s slowStart) StartProcess(context.Context, string, Process) (Program, error) {
	time.Sleep(time.Minute)
	return &slowProgram{exits: time.Now().Add(s.runs)}, nil
}

func (p *slowProgram) Next() (OutputStream, []byte, error) { return 0, nil, io.EOF }
func (p *slowProgram) Close() error                        { return nil }
func (p *slowProgram) Kill(context.Context) (bool, error)  { return true, nil }

func (p *slowProgram) Wait(ctx context.Context) (int, error) {
	select {
	case <-time.After(time.Until(p.exits)):
		return 3, nil
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

// TestExecTimeout: the time of a program counts from its start, which takes long on a busy node.
func TestExecTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got, err := Exec(t.Context(), slowStart{runs: time.Second}, "c", []string{"check"}, 2*time.Second)
		if err != nil || got.ExitCode != 3 {
			t.Errorf("in time: %+v, %v", got, err)
		}
		_, err = Exec(t.Context(), slowStart{runs: time.Hour}, "c", []string{"check"}, 2*time.Second)
		if !errors.Is(err, ErrRunsTooLong) {
			t.Errorf("too long: %v", err)
		}
	})
}
