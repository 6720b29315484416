package api

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// shortIDLength is the length of the part of a container's ID that is its default host name, and a name in DNS.
const shortIDLength = 12

// ContainerID returns the ID of a task's container. It is derived from the task's ID, so that an agent that restarts
// in the middle of a creation finds the container.
func ContainerID(taskID string) string {
	sum := sha256.Sum256([]byte("shoal task " + taskID))
	return hex.EncodeToString(sum[:])
}

// NewTaskID returns a random ID whose container has a letter in its host name. Resolvers do not look up a name that
// consists of digits.
func NewTaskID() string {
	for {
		if id := NewID(); strings.ContainsAny(ContainerID(id)[:shortIDLength], "abcdef") {
			return id
		}
	}
}
