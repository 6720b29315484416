// Package addresses tests static addresses, services on the LAN and outbound gateways on a lab with a router. Captures
// at the switch and the router show that no address is used twice, and that no packet leaves from a wrong address.
package addresses
