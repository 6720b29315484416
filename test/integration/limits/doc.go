// Package limits tests that every object that the API accepts can be stored, planned, displayed and removed. The tests
// use the real validation, log entries, store, planners and dispatcher with a simulated node. The package contains no
// product code.
package limits
