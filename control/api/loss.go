package api

import (
	"slices"
	"strings"
	"time"
)

// LossKind says how a change affects data that an application has written.
type LossKind string

// The kinds of loss.
const (
	// LossDetached means that a service no longer sees its data.
	LossDetached LossKind = "detached"
	// LossSecondWriter means that a service starts writing to the data of another service.
	LossSecondWriter LossKind = "second-writer"
	// LossOverwritten means that uploaded project files replace files that the application has written.
	LossOverwritten LossKind = "overwritten"
)

// Loss is a harmful result of a change to a service.
type Loss struct {
	Kind LossKind
	// Name confirms the loss in labels.ConfirmLoss. It is a volume, a path, or the WriterName of the first writer.
	Name string
	// Subpath is the affected part of the volume or path.
	Subpath string `json:",omitempty"`
	// Empty is set if the storage had no files, but a running task may still have saved some.
	Empty bool `json:",omitempty"`
	// Message describes the loss, and Advice how to avoid it.
	Message, Advice string
}

const writerPrefix = "service:"

// WriterName returns the Name of a LossSecondWriter. It has a prefix, because a volume is often named like its service.
func WriterName(service string) string { return writerPrefix + service }

// Writer returns the first writer's service of a LossSecondWriter.
func (l Loss) Writer() string { return strings.TrimPrefix(l.Name, writerPrefix) }

// ConfirmedBy reports whether a value of labels.ConfirmLoss names the loss. A path may contain commas.
func (l Loss) ConfirmedBy(list string) bool {
	split := func(text string) []string {
		return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
	}
	confirmed := split(list)
	return len(confirmed) > 0 &&
		!slices.ContainsFunc(split(l.Name), func(part string) bool { return !slices.Contains(confirmed, part) })
}

// DataQuery asks a node what an application has written to a part of a volume or of a host path.
type DataQuery struct {
	Volume, Subpath string `json:",omitempty"`
	// Container and Target select an anonymous volume if Volume is empty.
	Container, Target string `json:",omitempty"`
	// Since excludes files that were last modified before this time from DataReport.Written.
	Since time.Time `json:",omitzero"`
	// Archive restricts the query to the files that unpacking these project files would replace.
	Archive []byte `json:",omitempty"`
}

// DataReport is the response to a DataQuery. It disregards empty files and unchanged project files.
type DataReport struct {
	HasFiles, Written bool `json:",omitempty"`
	// Conflicts lists some of the files that DataQuery.Archive would replace.
	Conflicts []string `json:",omitempty"`
}
