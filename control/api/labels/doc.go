// Package labels declares the shoal.* labels, which configure the features that Docker has no flag for, and parses
// their values.
//
// It reads only maps of strings and Docker's types. Package validate checks whether a label suits the rest of a
// specification.
//
// Each topic's file starts with the constants of its labels, followed by one [Label] for each constant. The doc comment
// of a constant is the source of docs/reference/labels.md. It consists of a description that starts with the name of
// the constant, a "Values:" line and a "Default:" line. TestReference generates the page.
package labels
