// Package migrate tests netctl migrate between a real swarm of three dockerds and a Shoal lab on the same hosts. Each
// dockerd uses a separate data root, socket and namespaces, and never affects a dockerd that is installed on the
// machine.
package migrate
