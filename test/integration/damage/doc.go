// Package damage damages the files of a running node, one way after the other, and
// holds what the node does then against the table of files in docs/internals/state-on-disk.md.
package damage
