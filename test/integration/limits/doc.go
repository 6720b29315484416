// Package limits holds the tests that whatever the API accepts can be stored, planned,
// shown and removed: the real validation, log entries, store, planners and dispatcher,
// with a node that does what it is told. It owns no code of the product.
package limits
