// Package crash tests crash recovery on a real kernel. It kills a node's network daemon between any two kernel changes,
// and checks that the next daemon reconciles the state. The package contains only tests.
package crash
