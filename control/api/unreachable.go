package api

import (
	"fmt"
	"strings"

	"shoal/control/api/labels"
)

// This file has the texts in which nodes tell the managers why clients cannot reach a service.

// NotListeningMessage begins the status message of a running task that accepts no connection on a published port.
const NotListeningMessage = "started, but accepts no connections on "

const (
	unpublishedWords = " is not published here: "
	noAddressWords   = "this node has no address that " + labels.Publish + " selects"
)

// UnpublishedPrefix begins a node's message about a port of a service that it does not publish. The reason follows.
func UnpublishedPrefix(port uint32, protocol, service string) string {
	return fmt.Sprintf("port %d/%s of %s%s", port, protocol, service, unpublishedWords)
}

// NoAddressMessage returns the message of a node that has none of the addresses at which a port is published.
func NoAddressMessage(port uint32, protocol, service string) string {
	return UnpublishedPrefix(port, protocol, service) + noAddressWords
}

// IsUnpublishedMessage reports whether a node's message is about a port that it does not publish.
func IsUnpublishedMessage(message string) bool { return strings.Contains(message, unpublishedWords) }

// IsNoAddressMessage reports whether NoAddressMessage made a message. It is not a problem of the node, because the
// address often belongs to another node on purpose.
func IsNoAddressMessage(message string) bool { return strings.HasSuffix(message, noAddressWords) }
