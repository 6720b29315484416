//go:build unix

package main

import (
	"os/signal"
	"syscall"
)

// readInBackground makes a read from the terminal fail after "netctl ui &". It would stop the whole process.
func readInBackground() { signal.Ignore(syscall.SIGTTIN) }
