package sidecar

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"

	"golang.org/x/sys/unix"
)

// Limits of one message: its size in bytes, and the descriptors attached to it.
const (
	maxFrame       = 64 << 20
	maxDescriptors = 2
)

// Conn is one end of a connection. A message is four bytes of length and a JSON body.
type Conn struct{ *net.UnixConn }

// Send sends a message, with the descriptors attached to its first byte. The caller still has to close them.
func (w Conn) Send(message any, fds ...int) error {
	body, err := json.Marshal(message)
	if err != nil {
		return fmt.Errorf("encode message: %w", err)
	}
	frame := append(binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(body)), uint32(len(body))), body...)
	var rights []byte
	if len(fds) > 0 {
		rights = unix.UnixRights(fds...)
	}
	n, _, err := w.WriteMsgUnix(frame, rights, nil)
	if err == nil && n < len(frame) {
		_, err = w.Write(frame[n:])
	}
	return err
}

// Receive receives a message and its descriptors. The caller must close these, also after an error.
func (w Conn) Receive(message any) (fds []int, err error) {
	var size [4]byte
	control := make([]byte, unix.CmsgSpace(maxDescriptors*4))
	for got := 0; got < len(size); {
		n, oobn, flags, _, err := w.ReadMsgUnix(size[got:], control)
		received, rightsErr := rights(control[:oobn])
		fds = append(fds, received...)
		if err == nil && n == 0 {
			err = io.EOF
		}
		if flags&unix.MSG_CTRUNC != 0 {
			rightsErr = fmt.Errorf("the message has more than %d file descriptors", maxDescriptors)
		}
		if err = errors.Join(err, rightsErr); err != nil {
			return fds, err
		}
		got += n
	}
	length := binary.BigEndian.Uint32(size[:])
	if length > maxFrame {
		return fds, fmt.Errorf("message too large: %d bytes", length)
	}
	return fds, json.NewDecoder(io.LimitReader(w, int64(length))).Decode(message)
}

// rights returns the descriptors in a control message.
func rights(control []byte) (fds []int, err error) {
	if len(control) == 0 {
		return nil, nil
	}
	messages, err := unix.ParseSocketControlMessage(control)
	if err != nil {
		return nil, fmt.Errorf("parse file descriptors: %w", err)
	}
	for _, m := range messages {
		some, err := unix.ParseUnixRights(&m)
		if err != nil {
			return fds, fmt.Errorf("parse file descriptors: %w", err)
		}
		fds = append(fds, some...)
	}
	for _, fd := range fds {
		unix.CloseOnExec(fd)
	}
	return fds, nil
}

// CloseAll closes the descriptors. Other copies of the same sockets stay open.
func CloseAll(fds []int) {
	for _, fd := range fds {
		_ = unix.Close(fd) // the descriptor is released even after an error
	}
}

// close closes the connection, if there is one. Writes are not buffered, so an error loses nothing.
func (w Conn) close() {
	if w.UnixConn != nil {
		_ = w.Close()
	}
}

// peer returns the process and user at the other end.
func (w Conn) peer() (*unix.Ucred, error) {
	raw, err := w.SyscallConn()
	if err != nil {
		return nil, err
	}
	var who *unix.Ucred
	var failed error
	err = raw.Control(func(fd uintptr) {
		who, failed = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	return who, errors.Join(err, failed)
}
