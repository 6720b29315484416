// Package adopt tests netctl adopt between a real dockerd and a lab's shoald. The dockerd uses a separate data root,
// socket and namespaces, and never affects a dockerd that is installed on the machine.
package adopt
