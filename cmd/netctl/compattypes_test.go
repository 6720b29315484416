package main

import (
	"reflect"
	"testing"
)

// TestEveryObjectHasReleasedType detects a change of Docker's types for which releasedType panics.
func TestEveryObjectHasReleasedType(*testing.T) {
	for _, newer := range []bool{false, true} {
		releasedType(infoType, newer)
		for _, candidate := range objectsByField {
			releasedType(reflect.TypeOf(candidate.object), newer)
		}
	}
}
