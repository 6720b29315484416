package api

import (
	"strconv"
	"testing"
)

// Without the check, about one in 280 host names consists of digits.
func TestHostNamesOfContainersAreNotNumbers(t *testing.T) {
	for range 10_000 {
		name := ContainerID(NewTaskID())[:shortIDLength]
		if _, err := strconv.ParseUint(name, 10, 64); err == nil {
			t.Fatalf("the host name %s is a number", name)
		}
	}
}

// The containers of earlier releases have this ID.
func TestContainerIDIsStable(t *testing.T) {
	if got := ContainerID("t1"); got != "56f4f4a21e866208035ae77d8d05fdf8e7b588af3756bee65328621a7e52eae7" {
		t.Errorf("got %s", got)
	}
}
