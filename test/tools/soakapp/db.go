package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"sync"
)

// record is the database's only value. It fits into one sector, so a power cut cannot tear it.
type record struct{ Writes, Value uint64 }

// db is a durable register. It reports a start on a volume that lacks an acknowledged write.
func db(ctx context.Context) error {
	data, current, dataErr := open("/data")
	journal, acknowledged, journalErr := open("/journal")
	if err := errors.Join(dataErr, journalErr); err != nil {
		return err
	}
	if current.Writes < acknowledged.Writes {
		text := fmt.Sprintf("the database started with %d of %d writes", current.Writes, acknowledged.Writes)
		return errors.Join(errors.New(text), violation(text))
	}
	var mu sync.Mutex
	return serve(ctx, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if value, err := strconv.ParseUint(r.URL.RawQuery, 10, 64); err == nil {
			current = record{current.Writes + 1, value}
			for _, f := range []*os.File{data, journal} {
				if err := current.store(f, f == data); err != nil { // the value on the disk is now unknown
					fmt.Fprintln(os.Stderr, "soakapp:", err)
					os.Exit(1)
				}
			}
		}
		fmt.Fprint(w, current.Value)
	}))
}

// open reads the record of a directory, and makes it durable before anything depends on it.
func open(dir string) (f *os.File, r record, err error) {
	if f, err = os.OpenFile(dir+"/register", os.O_RDWR|os.O_CREATE, 0o644); err != nil {
		return nil, r, err
	}
	if err := binary.Read(f, binary.BigEndian, &r); err != nil && !errors.Is(err, io.EOF) {
		return nil, r, err
	}
	parent, err := os.Open(dir)
	if err != nil {
		return nil, r, err
	}
	return f, r, errors.Join(f.Sync(), parent.Sync(), parent.Close())
}

func (r record) store(f *os.File, durable bool) error {
	err := binary.Write(io.NewOffsetWriter(f, 0), binary.BigEndian, r)
	if err == nil && durable {
		err = f.Sync()
	}
	return err
}
