// Package crashpoint uses ptrace to pause or kill a process at its crash points. A crash point is the end of a system
// call that changes the kernel's network state, or a file that describes it. The package requires the build tag lab.
package crashpoint
