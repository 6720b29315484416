#!/bin/sh
# Runs a command as a node that cannot change the machine's settings. The caller has entered the node's network
# namespace. All processes and mounts of the node end with the command.
#
#   CGROUP    the name of the node's cgroup in each hierarchy
#   NODE_DIR  the directory for the node's /var
#   SHARED    the directory that becomes /opt
set -eu

if [ $$ != 1 ]; then
	for hierarchy in /sys/fs/cgroup/*/; do
		mkdir -p "$hierarchy$CGROUP"
		# A new cpuset accepts no process until it has CPUs and memory nodes.
		for file in cpuset.cpus cpuset.mems; do
			[ ! -e "$hierarchy$file" ] || cat "$hierarchy$file" >"$hierarchy$CGROUP/$file"
		done
		echo $$ >"$hierarchy$CGROUP/cgroup.procs"
	done
	exec unshare --mount --propagation private --pid --cgroup --uts --ipc --kill-child sh "$0" "$@"
fi

# No bind mount is recursive, so the node keeps no mount of another lab in use.
cd "$NODE_DIR"
mkdir -p root var/lib var/log
ln -s /run var/run
mount --bind -o ro / root
mount --bind -o ro /dev root/dev
mount --bind -o ro "$SHARED" root/opt
mount --bind var root/var
mount -t proc proc root/proc
mount -t sysfs sysfs root/sys
mount -o remount,bind,ro root/sys
for dir in run tmp sys/fs/cgroup; do mount -t tmpfs tmpfs root/$dir; done

# kubelet manages cgroups from the root. In these mounts, the root is the node's cgroup.
hierarchies=$(grep -E '^\S+ /sys/fs/cgroup/\S+ cgroup2? ' /proc/mounts)
echo "$hierarchies" | while read -r _ point type options _; do
	mount --mkdir -t "$type" -o "$(echo "$options" | sed 's/,release_agent=[^,]*//')" cgroup "root$point"
	[ "$type" = cgroup ] || { mkdir "root$point/daemons" && echo 1 >"root$point/daemons/cgroup.procs"; }
done

cd root
mkdir run/old
pivot_root . run/old
cd /
umount --lazy /run/old

# Only the sysctls of the network namespace are writable. kubelet requires six others, and reads them from plain files.
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
	kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
	file=$(mktemp)
	echo "${setting#*=}" >"$file"
	mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --make-rshared /

for path in /etc /proc/sys/vm/swappiness /sys/module/nf_conntrack/parameters/hashsize; do
	[ ! -w $path ] || { echo "failed to isolate the node: $path is writable" >&2; exit 1; }
done
exec tini -- "$@"
