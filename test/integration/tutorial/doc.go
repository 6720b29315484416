// Package tutorial runs the commands of docs/getting-started/tutorial.md on a lab, and compares their output with the
// page.
package tutorial
