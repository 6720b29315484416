// Package conformance tests a lab of three hosts with the unmodified docker CLI. The scripts in testdata contain the
// commands that a user types and the expected output. The tests have no API client and check only output and exit
// codes.
package conformance
