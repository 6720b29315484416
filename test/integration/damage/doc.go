// Package damage corrupts the files of a running node in several ways, and checks that the node reacts as the
// documented table of on-disk files describes.
package damage
