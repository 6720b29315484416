package containerd

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moby/go-archive/compression"
	dockercontainer "github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"shoal/node/runtime"
	"shoal/node/runtime/filetree"
)

// StatPath describes a file of a container.
func (r *Runtime) StatPath(ctx context.Context, at runtime.FilePath) (dockercontainer.PathStat, error) {
	answer, err := r.askFiles(ctx, r.liveFiles(at), fileRequest{Action: statFile, Path: at.Path}, nil)
	if r.mayBeBelowTmpfs(at, err) {
		answer, err = r.askFiles(ctx, r.ownFiles(at.Container), fileRequest{Action: statFile, Path: at.Path}, nil)
	}
	return answer.Stat, fileError(at, err)
}

// ReadPath returns a file or directory of a container as a tar stream.
func (r *Runtime) ReadPath(ctx context.Context, at runtime.FilePath) (io.ReadCloser, dockercontainer.PathStat, error) {
	stream, answer, err := r.streamFiles(ctx, r.liveFiles(at), fileRequest{Action: readFiles, Path: at.Path})
	if r.mayBeBelowTmpfs(at, err) {
		stream, answer, err = r.streamFiles(ctx, r.ownFiles(at.Container),
			fileRequest{Action: readFiles, Path: at.Path})
	}
	if err != nil {
		return nil, answer.Stat, fileError(at, err)
	}
	return stream, answer.Stat, nil
}

// mayBeBelowTmpfs reports whether a file was not found on a tmpfs mount. Docker ignores these mounts, so a client that
// copied the file there before the start expects to read it from the container's own file system.
func (r *Runtime) mayBeBelowTmpfs(at runtime.FilePath, err error) bool {
	c, missing := r.find(at.Container)
	if missing != nil || !errors.Is(err, errMissing) {
		return false
	}
	return slices.ContainsFunc(r.read(c).Spec.Mounts, func(m runtime.Mount) bool {
		return m.Type == "tmpfs" && strings.HasPrefix(path.Join("/", at.Path), path.Clean(m.Target)+"/")
	})
}

// WritePath unpacks a tar stream into a directory of a container. It is decompressed here: the file process would run
// the programs for that which the container has.
func (r *Runtime) WritePath(ctx context.Context, at runtime.FilePath, tar io.Reader, how runtime.WriteOptions) error {
	q := fileRequest{Action: writeFiles, Path: at.Path, KeepTypes: how.KeepTypes}
	if how.ChownToUser {
		c, err := r.find(at.Container)
		if err != nil {
			return err
		}
		process, err := r.process(r.scope(ctx), c)
		if err != nil {
			return err
		}
		q.Owner = &filetree.Owner{UID: int(process.User.UID), GID: int(process.User.GID)}
	}
	plain, err := compression.DecompressStream(tar)
	if err != nil {
		return runtime.Invalid("the archive for container %s cannot be read: %v", at.Container, err)
	}
	_, err = r.askFiles(ctx, r.liveFiles(at), q, plain)
	return fileError(at, errors.Join(err, plain.Close()))
}

// Export returns a tar stream of a container's own files.
func (r *Runtime) Export(ctx context.Context, id string) (io.ReadCloser, error) {
	stream, _, err := r.streamFiles(ctx, r.ownFiles(id), fileRequest{Action: exportFiles})
	if err != nil {
		return nil, fmt.Errorf("export container %s: %w", id, err)
	}
	return stream, nil
}

// errMissing is the error for a file that a container does not have.
var errMissing = errors.New("no such file")

func fileError(at runtime.FilePath, err error) error {
	if errors.Is(err, errMissing) {
		return runtime.NoSuchFile(at.Path, at.Container)
	}
	return err
}

// fileView gives use a request that leads the file process to some files of a container, and the root directory that
// the process gets, nil if the request names it. The files are there until use returns, which it does soon after the
// end of its context.
type fileView func(ctx context.Context, use useFiles) error

type useFiles func(ctx context.Context, q fileRequest, root *os.File) error

// askFiles runs the file process for an answer without a stream.
func (r *Runtime) askFiles(ctx context.Context, view fileView, q fileRequest, in io.Reader) (a fileAnswer, err error) {
	err = view(ctx, func(ctx context.Context, where fileRequest, root *os.File) error {
		return r.runFiles(ctx, where.with(q), root, in, func(answer fileAnswer, _ io.Reader) error {
			a = answer
			return nil
		})
	})
	return a, err
}

// streamFiles runs the file process for an answer with a stream. It goes on until the stream is read or closed.
func (r *Runtime) streamFiles(ctx context.Context, view fileView, q fileRequest) (io.ReadCloser, fileAnswer, error) {
	ctx, cancel := context.WithCancel(ctx)
	type result struct {
		fileAnswer
		err error
	}
	first := make(chan result, 2)
	s := &fileStream{cancel: cancel, done: make(chan struct{})}
	var to *io.PipeWriter
	s.PipeReader, to = io.Pipe()
	go func() {
		defer close(s.done)
		err := view(ctx, func(ctx context.Context, where fileRequest, root *os.File) error {
			// The reader may be slow, and must not keep the files for itself.
			stop := context.AfterFunc(ctx, func() { to.CloseWithError(context.Cause(ctx)) })
			defer stop()
			return r.runFiles(ctx, where.with(q), root, nil, func(answer fileAnswer, out io.Reader) error {
				first <- result{fileAnswer: answer}
				_, err := io.Copy(to, out)
				return err
			})
		})
		first <- result{err: err}
		to.CloseWithError(err)
	}()
	got := <-first
	if got.err != nil {
		return nil, got.fileAnswer, errors.Join(got.err, s.Close())
	}
	return s, got.fileAnswer, nil
}

// fileStream is the output of a file process.
type fileStream struct {
	*io.PipeReader
	cancel context.CancelFunc
	done   chan struct{}
}

// Close ends the process, and returns once the container's files are free again.
func (s *fileStream) Close() error {
	s.cancel()
	err := s.PipeReader.Close()
	<-s.done
	return err
}

// inputTimeout is how long an ended file process may keep its client's connection busy.
const inputTimeout = time.Second

// runFiles starts the file process, and gives its answer and what follows to use.
func (r *Runtime) runFiles(ctx context.Context, q fileRequest, root *os.File, in io.Reader,
	use func(fileAnswer, io.Reader) error) error {
	argument, err := json.Marshal(q)
	if err != nil {
		return fmt.Errorf("encode the request for the file helper process: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := exec.CommandContext(ctx, r.cfg.LogBinary, FilesCommand, string(argument))
	faults := &limitedBuffer{}
	cmd.Stdin, cmd.Stderr, cmd.WaitDelay = in, faults, inputTimeout
	cmd.SysProcAttr = &unix.SysProcAttr{Cloneflags: unix.CLONE_NEWNS}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return fmt.Errorf("create a pipe from the file helper process: %w", err)
	}
	removeGroup, err := r.startConfined(cmd, root)
	if err != nil {
		return err
	}
	reader := bufio.NewReader(out)
	answer, err := readAnswer(reader)
	if err == nil {
		err = answer.failure()
	}
	if err == nil {
		err = use(answer, reader)
	}
	if err != nil {
		cancel()
	}
	ended := cmd.Wait()
	switch {
	case err != nil: // and so the process was killed
	case ended != nil && !errors.Is(ended, exec.ErrWaitDelay):
		err = fmt.Errorf("the file helper process failed: %w: %s", ended, faults)
	}
	return errors.Join(err, removeGroup())
}

// startConfined starts the file process, and lets it begin once it can open no devices. The caller removes the
// process's cgroup after its end.
func (r *Runtime) startConfined(cmd *exec.Cmd, root *os.File) (removeGroup func() error, err error) {
	group, err := r.cfg.newFileGroup()
	if err != nil {
		return nil, err
	}
	gate, open, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create a pipe to the file helper process: %w", err), group.remove())
	}
	defer gate.Close()
	defer open.Close()
	cmd.ExtraFiles = []*os.File{root, gate}
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(fmt.Errorf("start the file helper process: %w", err), group.remove())
	}
	if err := errors.Join(group.add(cmd.Process.Pid), killFirst(cmd.Process.Pid)); err != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // it was killed
		return nil, errors.Join(fmt.Errorf("confine the file helper process: %w", err), group.remove())
	}
	return group.remove, nil
}

// failure returns the answer's error with its class.
func (a *fileAnswer) failure() error {
	switch {
	case a.Missing:
		return errMissing
	case a.Refused:
		return runtime.Invalid("%s", a.Error)
	case a.Error != "":
		return errors.New(a.Error)
	}
	return nil
}

// with completes a request by what the client wants.
func (q fileRequest) with(wanted fileRequest) fileRequest {
	q.Action, q.Path, q.KeepTypes, q.Owner = wanted.Action, wanted.Path, wanted.KeepTypes, wanted.Owner
	return q
}
