package runtime

// ShmPath is where programs have POSIX shared memory. It belongs to the IPC namespace.
const ShmPath = "/dev/shm"

// DefaultShmBytes is the size of the file system at ShmPath, as in Docker.
const DefaultShmBytes = 64 << 20

// maxDomainname is the length in bytes that setdomainname(2) takes.
const maxDomainname = 64

// checkNamespaces checks whose namespaces a container asks for.
func (c *Container) checkNamespaces() error {
	shm := c.MountAt(ShmPath)
	switch {
	case !c.PIDMode.Valid():
		return Invalid("invalid PID mode: %s: --pid must be host or container:NAME", c.PIDMode)
	case !c.IPCMode.Valid() || c.IPCMode.IsContainer() && c.IPCMode.Container() == "":
		return Invalid("invalid IPC mode: %s: --ipc must be private, shareable, none, host or container:NAME",
			c.IPCMode)
	case !c.UTSMode.Valid():
		return Invalid("invalid UTS mode: %s: --uts must be host", c.UTSMode)
	case c.UTSMode.IsHost() && c.Domainname != "":
		return Invalid("conflicting options: --domainname cannot be combined with --uts host")
	case len(c.Domainname) > maxDomainname:
		return Invalid("--domainname is %d bytes long, but the limit is %d: choose a shorter name", len(c.Domainname),
			maxDomainname)
	case c.ShmBytes < 0:
		return Invalid("SHM size can not be less than 0")
	case c.IPCMode.IsShareable() && shm != nil && shm.Type != "bind":
		return Invalid("a tmpfs at %s cannot be shared with other containers: remove it, and set the size with "+
			"--shm-size", ShmPath)
	}
	return nil
}

// CheckJoin returns an error unless the container can now join the namespaces that it shares with others. find returns
// another container, and whether it runs. Every runtime calls CheckJoin before it starts a container.
func (c *Container) CheckJoin(find func(id string) (other Container, runs bool)) error {
	if id := c.PIDMode.Container(); id != "" {
		if _, runs := find(id); !runs {
			return Invalid("--pid: cannot join the namespace of container %s, which is not running: start it first", id)
		}
	}
	id := c.IPCMode.Container()
	if id == "" {
		return nil
	}
	switch other, runs := find(id); {
	case !runs:
		return Invalid("--ipc: cannot join the namespace of container %s, which is not running: start it first", id)
	case !other.SharesIPC():
		return Invalid("--ipc: container %s has a non-shareable IPC namespace: create it with --ipc shareable",
			other.Name)
	}
	return nil
}

// SharesIPC reports whether the container's IPC namespace and its ShmPath are open to others, or belong to others.
func (c *Container) SharesIPC() bool {
	return c.IPCMode.IsShareable() || c.IPCMode.IsHost() || c.IPCMode.IsContainer()
}
