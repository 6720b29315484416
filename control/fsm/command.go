package fsm

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"shoal/control/api"
	"shoal/control/store"
)

// Command is the content of a log entry: operations to apply as one transaction, and the proposer's time, which
// becomes the objects' time.
type Command struct {
	Now time.Time
	// Author appears in events and never affects the state. Managers of earlier releases ignore the field, so it
	// requires no protocol version.
	Author store.Author `json:",omitempty"`
	Ops    []api.Op
}

const (
	// formatJSON and formatCompact are the first byte of an entry. The other bytes are the JSON of a Command or of a
	// compactCommand.
	formatJSON    = 1
	formatCompact = 2
	// MaxCommandBytes is the largest size of an entry, in bytes. The log itself accepts up to 64 MiB.
	MaxCommandBytes = 16 << 20
)

// Encode encodes a command as a log entry that managers of every version can decode. It returns an api.Error for a
// command that the managers could not decode.
func Encode(c Command) ([]byte, error) { return EncodeFor(0, c) }

// EncodeFor is like Encode, but uses the best format that managers of the protocol version can decode.
func EncodeFor(version int, c Command) ([]byte, error) {
	if err := c.check(); err != nil {
		return nil, api.Errorf(api.Invalid, "%w", err)
	}
	format, content := byte(formatJSON), any(c)
	if version >= compactVersion {
		format, content = formatCompact, compact(c)
	}
	raw, err := json.Marshal(content)
	if err != nil {
		return nil, api.Errorf(api.Invalid, "encode %d operations: %w", len(c.Ops), err)
	}
	if len(raw) >= MaxCommandBytes {
		return nil, api.Errorf(api.Invalid, "a transaction of %d operations is %d bytes long, the maximum is %d",
			len(c.Ops), len(raw), MaxCommandBytes)
	}
	return append([]byte{format}, raw...), nil
}

// Decode reads what Encode or EncodeFor wrote.
func Decode(entry []byte) (Command, error) {
	var c Command
	var err error
	switch {
	case len(entry) == 0:
		return c, errors.New("empty command")
	case len(entry) > MaxCommandBytes:
		return c, fmt.Errorf("the command is %d bytes long, the maximum is %d", len(entry), MaxCommandBytes)
	case entry[0] == formatJSON:
		err = json.Unmarshal(entry[1:], &c)
	case entry[0] == formatCompact:
		var compacted compactCommand
		if err = json.Unmarshal(entry[1:], &compacted); err == nil {
			c, err = compacted.expand()
		}
	default:
		return c, fmt.Errorf("unknown command format %d", entry[0])
	}
	if err != nil {
		return Command{}, fmt.Errorf("decode command: %w", err)
	}
	if err := c.check(); err != nil {
		return Command{}, err
	}
	return c, nil
}

func (c Command) check() error {
	for i, op := range c.Ops {
		if op.Object == nil {
			return fmt.Errorf("operation %d has no object", i)
		}
		switch op.Action {
		case api.ActionCreate, api.ActionUpdate, api.ActionDelete, api.ActionStatus, api.ActionRelease:
		default:
			return fmt.Errorf("operation %d has the unknown action %q", i, op.Action)
		}
	}
	return nil
}
