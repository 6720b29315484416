// Package e2e tests whole clusters under failures, with real daemons, containers and kernel load balancing in a lab.
// The tests use the Docker API, read the network views that netctl prints, and send TCP, UDP and DNS requests as
// clients do. They never inspect the internal state of a daemon.
package e2e
