package labtest

import (
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
)

// OneByOne is a test whose scripts run one after the other, in the order of their names.
type OneByOne struct {
	*testing.T
	// AfterFailure, if set, restores what the scripts share after a script has failed.
	AfterFailure func()
}

// Parallel does nothing, where testscript asks for scripts to run side by side.
func (OneByOne) Parallel() {}

// Verbose reports whether go test was asked for the output of tests that pass.
func (OneByOne) Verbose() bool { return testing.Verbose() }

// Run runs a script.
func (o OneByOne) Run(name string, f func(testscript.T)) {
	passed := o.T.Run(name, func(t *testing.T) { f(OneByOne{T: t}) })
	if !passed && o.AfterFailure != nil {
		o.AfterFailure()
	}
}
