package endpoint

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"
	"strings"
)

// The encoding is compact because records travel in gossip packets: numbers are varints, texts carry their length,
// addresses and hexadecimal ids are packed. It is canonical: equal records have equal encodings on every node, so
// nodes can compare hashes of them.
//
// While a cluster is upgraded, nodes of several versions share one table. A later version may append fields to a
// value. An older version keeps these bytes and passes them on, so its hashes equal those of the owner.

// textMax is the longest text in bytes.
const textMax = 1 << 16

// ErrCorrupt is wrapped by every error of the decoders.
var ErrCorrupt = errors.New("corrupt encoding")

func hashBytes(b []byte) uint64 {
	h := fnv.New64a()
	_, _ = h.Write(b) // a hash's Write never fails
	return h.Sum64()
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// appendPacked writes a text. Lower-case hexadecimal takes half the bytes.
func appendPacked(b []byte, s string) []byte {
	if len(s) > 0 && len(s)%2 == 0 {
		if packed, ok := appendHex(binary.AppendUvarint(append(b, 1), uint64(len(s)/2)), s, false); ok {
			return packed
		}
	}
	return appendString(append(b, 0), s)
}

// appendMAC writes a text. A MAC address in its usual lower-case form takes six bytes.
func appendMAC(b []byte, s string) []byte {
	if len(s) == len("aa:bb:cc:dd:ee:ff") {
		if packed, ok := appendHex(append(b, 1), s, true); ok {
			return packed
		}
	}
	return appendString(append(b, 0), s)
}

// appendHex appends the bytes that pairs of lower-case hexadecimal digits stand for, with or without colons between the
// pairs. It returns false for any other text. Unlike encoding/hex and net.ParseMAC, it rejects upper case and allocates
// nothing, which matters when a large table is saved.
func appendHex(b []byte, s string, colons bool) ([]byte, bool) {
	const digits = "0123456789abcdef"
	for len(s) >= 2 {
		high, low := strings.IndexByte(digits, s[0]), strings.IndexByte(digits, s[1])
		if high < 0 || low < 0 {
			return nil, false
		}
		b, s = append(b, byte(high<<4|low)), s[2:]
		if colons && len(s) > 0 {
			if s[0] != ':' {
				return nil, false
			}
			s = s[1:]
		}
	}
	return b, len(s) == 0
}

func appendAddr(b []byte, a netip.Addr) []byte {
	a = a.WithZone("")
	raw := a.AsSlice()
	return append(append(b, byte(len(raw))), raw...)
}

func appendStrings(b []byte, ss []string) []byte {
	b = binary.AppendUvarint(b, uint64(len(ss)))
	for _, s := range ss {
		b = appendString(b, s)
	}
	return b
}

// requiresSNAT is a bit in the first byte of an encoded value. The other bits are the state.
const requiresSNAT = 1 << 7

func appendValue(b []byte, v Value) []byte {
	first := byte(v.State)
	if v.RequiresSNAT {
		first |= requiresSNAT
	}
	b = append(b, first)
	for _, s := range [...]string{v.ServiceID, v.ServiceName, v.TaskName, v.Hostname} {
		b = appendString(b, s)
	}
	b = appendPacked(b, v.ContainerID)
	b = binary.AppendVarint(b, int64(v.Slot))
	b = appendAddr(b, v.VTEP)
	b = binary.AppendUvarint(b, uint64(len(v.Ports)))
	for _, p := range v.Ports {
		b = appendString(appendString(b, p.Name), p.Protocol)
		b = binary.BigEndian.AppendUint16(b, p.Port)
	}
	b = binary.AppendUvarint(b, uint64(len(v.Attachments)))
	for _, a := range v.Attachments {
		b = appendMAC(appendString(b, a.NetworkID), a.MAC)
		b = binary.AppendUvarint(b, uint64(len(a.Addrs)))
		for _, addr := range a.Addrs {
			b = appendAddr(b, addr)
		}
		b = appendStrings(b, a.Aliases)
	}
	return append(b, v.UnknownFields...)
}

// appendBody writes a record without its owner and epoch.
func appendBody(b []byte, r Record) []byte {
	b = binary.AppendUvarint(b, r.Seq)
	b = appendString(b, r.Key)
	if r.Deleted {
		return append(b, 1)
	}
	var scratch [256]byte // on the stack, and enough for most values
	value := appendValue(scratch[:0], r.Value)
	return append(binary.AppendUvarint(append(b, 0), uint64(len(value))), value...)
}

func appendRecord(b []byte, r Record) []byte {
	b = binary.AppendUvarint(appendString(b, r.Owner), r.Epoch)
	return appendBody(b, r)
}

// appendRecords appends a batch of records to b. Consecutive records of one owner and epoch share one header.
func appendRecords(b []byte, records []Record) []byte {
	for len(records) > 0 {
		first := records[0]
		n := 1
		for n < len(records) && records[n].Owner == first.Owner && records[n].Epoch == first.Epoch {
			n++
		}
		b = binary.AppendUvarint(appendString(b, first.Owner), first.Epoch)
		b = binary.AppendUvarint(b, uint64(n))
		for _, r := range records[:n] {
			b = appendBody(b, r)
		}
		records = records[n:]
	}
	return b
}

// AppendDelta appends a delta to b. The signed state follows the records in the form of an owner name with no records,
// because the previous version has no signed states and skips such an owner.
func AppendDelta(b []byte, d Delta) []byte {
	b = appendRecords(b, d.Records)
	if d.SignedState == nil {
		return b
	}
	return append(appendString(b, d.SignedState.Text()), 0, 0)
}

// DecodeDelta reads the output of AppendDelta, and batches of records of several owners.
func DecodeDelta(b []byte) (Delta, error) {
	d := decoder{b: b}
	var out Delta
	for len(d.b) > 0 && d.err == nil {
		owner, epoch, n := d.text(), d.uint(), d.count(3)
		if by := SignedStateOf(owner); by != nil && epoch == 0 && n == 0 {
			out.SignedState = by
		}
		for ; n > 0 && d.err == nil; n-- {
			r := d.body(owner, epoch)
			if d.err == nil {
				out.Records = append(out.Records, r)
			}
		}
	}
	if d.err != nil {
		return Delta{}, fmt.Errorf("decode endpoint records: %w", d.err)
	}
	return out, nil
}

// AppendSets appends sets to b, with prefix before each. A signed state follows its set in the form of an empty set of
// epoch 0, because the previous version has no signed states and refuses such a set.
func AppendSets(b []byte, sets []Set, prefix ...byte) []byte {
	for _, s := range sets {
		b = appendSet(append(b, prefix...), s)
		if s.SignedState != nil {
			b = appendSet(append(b, prefix...), Set{Owner: s.SignedState.Text()})
		}
	}
	return b
}

func appendSet(b []byte, s Set) []byte {
	b = appendString(b, s.Owner)
	for _, n := range [...]uint64{s.Epoch, s.Done, s.Since} {
		b = binary.AppendUvarint(b, n)
	}
	b = appendRising(appendRising(b, s.Live), s.Ahead)
	b = binary.AppendUvarint(b, uint64(len(s.Records)))
	for _, r := range s.Records {
		b = appendBody(b, r)
	}
	return b
}

// appendRising writes ascending numbers as differences.
func appendRising(b []byte, seqs []uint64) []byte {
	b = binary.AppendUvarint(b, uint64(len(seqs)))
	last := uint64(0)
	for _, seq := range seqs {
		b = binary.AppendUvarint(b, seq-last)
		last = seq
	}
	return b
}

// DecodeSets reads sets from the front of b while the next bytes are prefix, and returns the rest.
func DecodeSets(b []byte, prefix ...byte) (sets []Set, rest []byte, err error) {
	for len(b) > 0 && bytes.HasPrefix(b, prefix) {
		s, rest, err := decodeSet(b[len(prefix):])
		if err != nil {
			return nil, nil, err
		}
		b = rest
		if by := SignedStateOf(s.Owner); by != nil && s.Epoch == 0 && len(sets) > 0 {
			sets[len(sets)-1].SignedState = by
			continue
		}
		sets = append(sets, s)
	}
	return sets, b, nil
}

func decodeSet(b []byte) (Set, []byte, error) {
	d := decoder{b: b}
	s := Set{Owner: d.text(), Epoch: d.uint(), Done: d.uint(), Since: d.uint()}
	s.Live, s.Ahead = d.rising(), d.rising()
	for n := d.count(3); n > 0 && d.err == nil; n-- {
		s.Records = append(s.Records, d.body(s.Owner, s.Epoch))
	}
	if d.err != nil {
		return Set{}, nil, fmt.Errorf("decode endpoint set: %w", d.err)
	}
	return s, d.b, nil
}

// AppendDigest appends a digest to b.
func AppendDigest(b []byte, dg Digest) []byte {
	b = binary.AppendUvarint(b, uint64(len(dg)))
	for _, e := range dg {
		b = appendString(b, e.Owner)
		for _, n := range [...]uint64{e.Epoch, e.Done, e.Max, uint64(e.Live)} {
			b = binary.AppendUvarint(b, n)
		}
		b = binary.BigEndian.AppendUint64(b, e.Sum)
	}
	return b
}

// DecodeDigest reads one digest from the front of b and returns the rest.
func DecodeDigest(b []byte) (Digest, []byte, error) {
	d := decoder{b: b}
	var dg Digest
	for n := d.count(13); n > 0 && d.err == nil; n-- {
		e := DigestEntry{Owner: d.text(), Epoch: d.uint(), Done: d.uint(), Max: d.uint(),
			Live: int(min(d.uint(), 1<<31))}
		if raw := d.bytes(8); raw != nil {
			e.Sum = binary.BigEndian.Uint64(raw)
		}
		dg = append(dg, e)
	}
	if d.err != nil {
		return nil, nil, fmt.Errorf("decode endpoint digest: %w", d.err)
	}
	return dg, d.b, nil
}

// AppendPullRequests appends pull requests to b.
func AppendPullRequests(b []byte, pulls []PullRequest) []byte {
	b = binary.AppendUvarint(b, uint64(len(pulls)))
	for _, p := range pulls {
		b = binary.AppendUvarint(binary.AppendUvarint(appendString(b, p.Owner), p.Epoch), p.Since)
	}
	return b
}

// DecodePullRequests reads pull requests from the front of b and returns the rest.
func DecodePullRequests(b []byte) ([]PullRequest, []byte, error) {
	d := decoder{b: b}
	var pulls []PullRequest
	for n := d.count(3); n > 0 && d.err == nil; n-- {
		pulls = append(pulls, PullRequest{Owner: d.text(), Epoch: d.uint(), Since: d.uint()})
	}
	if d.err != nil {
		return nil, nil, fmt.Errorf("decode endpoint pull requests: %w", d.err)
	}
	return pulls, d.b, nil
}

func cloneValue(v Value) Value {
	v.Ports = slices.Clone(v.Ports)
	v.Attachments = slices.Clone(v.Attachments)
	v.UnknownFields = slices.Clone(v.UnknownFields)
	v.VTEP = v.VTEP.WithZone("")
	for i := range v.Attachments {
		v.Attachments[i].Addrs = slices.Clone(v.Attachments[i].Addrs)
		v.Attachments[i].Aliases = slices.Clone(v.Attachments[i].Aliases)
	}
	return v
}
