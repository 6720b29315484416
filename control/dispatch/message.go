package dispatch

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"sync"

	"shoal/control/api"
	"shoal/control/rpc"
)

// form is an object as nodes get it. All streams share it, and with it the work of encoding.
type form struct {
	object api.Object
	bucket byte
	encode func() ([]byte, error)
	// sum is the same on every manager for objects that are the same for nodes.
	sum func() uint64
}

func newForm(o api.Object) *form {
	f := &form{object: o, bucket: bucketOf(api.KeyOf(o)), encode: func() ([]byte, error) { return json.Marshal(o) }}
	if o.ObjectKind() != api.KindTask { // only one node gets it
		f.encode = sync.OnceValues(f.encode)
	}
	f.sum = sync.OnceValue(func() uint64 {
		h := sha256.New()
		_ = json.NewEncoder(h).Encode(withoutMeta(o)) // encode reports the same error
		return binary.BigEndian.Uint64(h.Sum([]byte(nil)))
	})
	return f
}

// buckets is the number of groups into which objects fall by their keys. A node that comes back gets those again in
// which anything differs. The number and bucketOf are part of the protocol.
const buckets = 256

func bucketOf(k api.Key) byte { return byte(crc32.ChecksumIEEE([]byte(k.ID))) }

// change is an operation for a node. Its form is nil if it deletes.
type change struct {
	api.Op
	form *form
}

func create(f *form) change   { return change{api.Create(f.object), f} }
func update(f *form) change   { return change{api.ForceUpdate(f.object), f} }
func remove(k api.Key) change { return change{Op: api.DeleteByKey(k)} }

// message is an assignment whose operations are in changes.
type message struct {
	api.Assignment
	changes []change
}

// whole returns the assignment with its operations.
func (m message) whole() api.Assignment {
	for _, c := range m.changes {
		m.Ops = append(m.Ops, c.Op)
	}
	return m.Assignment
}

// without returns a full assignment without the buckets that a node has as they are.
func (m message) without(has []uint64) message {
	var totals [buckets]uint64
	for _, c := range m.changes {
		totals[c.form.bucket] += c.form.sum()
	}
	for b, total := range totals {
		if total == has[b] && total != 0 {
			m.Kept = append(m.Kept, byte(b))
		}
	}
	m.changes = slices.DeleteFunc(m.changes, func(c change) bool { return totals[c.form.bucket] == has[c.form.bucket] })
	return m
}

// pieceBytes is the size at which a piece of an assignment takes no further operations, so that neither side holds much
// more of it in memory than necessary.
const pieceBytes = 64 << 10

// write sends the message in the way that the node has asked for. Nodes of version 1 get it in one piece, which fails
// if that is longer than a stream allows.
func (m message) write(lines *rpc.LineWriter, asked api.SessionRequest) error {
	resumes := len(asked.Has) == buckets
	if m.Full && resumes {
		m = m.without(asked.Has)
	}
	var ops []byte
	for rest := m.changes; ; {
		piece := m.Assignment
		for ops = ops[:0]; len(rest) > 0 && (len(ops) < pieceBytes || !asked.Pieces); rest = rest[1:] {
			var err error
			if ops, err = rest[0].appendTo(ops); err != nil {
				return fmt.Errorf("encode assignment of revision %d: %w", m.Revision, err)
			}
			if resumes {
				piece.Sums = append(piece.Sums, rest[0].sum())
			}
		}
		piece.More = len(rest) > 0
		head, err := json.Marshal(piece)
		if err != nil {
			return err
		}
		before, after, _ := bytes.Cut(head, []byte(`"Ops":null`))
		err = lines.WriteRaw(slices.Concat(before, []byte(`"Ops":[`), ops, []byte("]"), after))
		if err != nil || !piece.More {
			return err
		}
	}
}

// appendTo appends the operation to the elements of a JSON array.
func (c change) appendTo(list []byte) ([]byte, error) {
	if len(list) > 0 {
		list = append(list, ',')
	}
	if c.form == nil {
		op, err := c.MarshalJSON()
		return append(list, op...), err
	}
	object, err := c.form.encode()
	return c.AppendJSON(list, object), err
}

func (c change) sum() uint64 {
	if c.form == nil {
		return 0
	}
	return c.form.sum()
}
