package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"text/tabwriter"
	"time"
)

// record is the result of one run of a part.
type record struct {
	Part, Commit string
	// Modified is set if the working tree differed from Commit, so that the result says nothing about the commit.
	Modified bool
	Seed     string
	// Result is passed, failed or interrupted.
	Result  string
	Ended   time.Time
	Elapsed time.Duration
}

const passed, failed, interrupted = "passed", "FAILED", "interrupted"

func (r record) provesCommit() bool { return r.Result == passed && !r.Modified }

// history is the path of a file with one record per line, oldest first.
type history string

// append adds a record. It starts a new line first, in case a crash has cut off the previous record.
func (h history) append(r record) error {
	line, err := json.Marshal(r)
	if err := errors.Join(err, os.MkdirAll(filepath.Dir(string(h)), 0o755)); err != nil {
		return err
	}
	f, err := os.OpenFile(string(h), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(append([]byte("\n"), line...))
	return errors.Join(err, f.Close())
}

// read returns the complete records.
func (h history) read() (records []record, err error) {
	text, err := os.ReadFile(string(h))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for line := range bytes.Lines(text) {
		var r record
		if json.Unmarshal(line, &r) == nil {
			records = append(records, r)
		}
	}
	return records, nil
}

// newest returns the last record of a part that satisfies a condition.
func newest(records []record, part string, condition func(record) bool) (record, bool) {
	for _, r := range slices.Backward(records) {
		if r.Part == part && condition(r) {
			return r, true
		}
	}
	return record{}, false
}

// printStatus lists the result of each part for the current tree, and the last commit at which the part passed.
func printStatus(w io.Writer, parts []part, records []record, now tree) error {
	table := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	fmt.Fprintf(table, "PART\tAT %s\tLAST PASSED AT\tDATE\tDURATION\n", now)
	for _, p := range parts {
		result, last := "not run", "never\t\t"
		if r, found := newest(records, p.name, now.produced); found {
			result = r.Result + " with SEED=" + r.Seed
		}
		if r, found := newest(records, p.name, record.provesCommit); found {
			last = fmt.Sprintf("%.8s\t%s\t%s", r.Commit, r.Ended.Format(time.DateOnly), r.Elapsed.Round(time.Second))
		}
		fmt.Fprintf(table, "%s\t%s\t%s\n", p.name, result, last)
	}
	return table.Flush()
}
