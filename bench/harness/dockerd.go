package harness

// dockerdScript gives dockerd its own /run and /etc. The variable keeps a swarm node from querying a registry for an
// image that the node already has.
const dockerdScript = `PATH=$1:$PATH; hostname $2; shift 2; mount -t tmpfs none /run; mkdir /run/etc /run/work
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work none /etc; rm -rf /etc/docker
export DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1
exec dockerd "$@"`

// IsolatedDockerd returns the command that runs the dockerd in dir with its own mount, PID and UTS namespaces, so that
// it meets no other daemon of the machine. Killing the command ends all of its processes.
func IsolatedDockerd(dir, hostname string, flags ...string) []string {
	return append([]string{
		"unshare", "--uts", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", dockerdScript, "sh", dir, hostname,
	}, flags...)
}
