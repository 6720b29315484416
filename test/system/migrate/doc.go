// Package migrate tests netctl migrate between a real swarm of three dockerds and a lab's swarm on the same hosts. Each
// dockerd has a data root, a socket and namespaces of its own, and never touches those of the machine.
package migrate
