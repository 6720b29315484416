package livetrace

// Outcome is what happened to a packet, as its sender sees it.
type Outcome string

// The outcomes.
const (
	Connected Outcome = "connected" // TCP only
	Answered  Outcome = "answered"  // a datagram or a ping came back
	Refused   Outcome = "refused"
	NoRoute   Outcome = "no route"
	NoAnswer  Outcome = "no answer"
)
