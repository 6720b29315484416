// Package adopt tests netctl adopt between a real dockerd and a lab's shoald. The dockerd has a data root, a socket and
// namespaces of its own, and never touches those of the machine.
package adopt
