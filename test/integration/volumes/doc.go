// Package volumes tests tasks that stay with their local volumes on a lab: the commands of netctl, and power cuts in
// every phase of a move.
package volumes
