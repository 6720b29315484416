// Package e2e tests whole clusters while things fail: real daemons on a lab of hosts, real containers and the kernel's
// own balancer. It speaks to the daemons over the Docker API, reads the network views that netctl prints, and sends
// requests as clients do: over TCP, UDP and DNS. It never looks inside a daemon.
package e2e
