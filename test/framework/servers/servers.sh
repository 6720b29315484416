# Creates and removes servers. The first argument names a function of this file, and servers.go sets the variables
# in capitals. NAME is the name of the bridge and of the cgroup that contains all processes.
umask 022
cgroup=/sys/fs/cgroup/$NAME
[ ! -d /sys/fs/cgroup/unified ] || cgroup=/sys/fs/cgroup/unified/$NAME

# These units would change the kernel that containers share with the host, or waste time under emulation.
masked=(systemd-{binfmt,pstore,random-seed,timesyncd,udev-trigger,firstboot}.service modprobe@.service
	proc-sys-fs-binfmt_misc.{automount,mount} sys-kernel-{config,debug,tracing}.mount sys-fs-fuse-connections.mount
	dev-hugepages.mount systemd-journald-audit.socket {getty,timers}.target {e2scrub_reap,ldconfig,apparmor}.service)
[ "$BACKEND" = vm ] || masked+=(systemd-{sysctl,modules-load,udevd,remount-fs}.service)

up() {
	mkdir -p "$DIR/bin" "$cgroup"
	cd "$DIR"
	ip link add "$NAME" address 02:00:00:00:00:fe type bridge
	ip address add "$SUBNET.254/24" dev "$NAME"
	ip link set "$NAME" up
	ssh-keygen -q -t ed25519 -N '' -f key
	# The default key exchange is slow, above all under emulation.
	printf '%s\n' "IdentityFile $DIR/key" "IdentitiesOnly yes" "UserKnownHostsFile $DIR/known_hosts" \
		"StrictHostKeyChecking yes" "KexAlgorithms curve25519-sha256" >ssh_config
	for program in ssh scp; do
		printf '#!/bin/sh\nexec /usr/bin/%s -F %s "$@"\n' $program "$DIR/ssh_config" >bin/$program
		chmod +x bin/$program
	done
	for n in $(seq "$COUNT"); do power_new "$n"; done
}

# power_new boots a server with an empty disk and a new host key. The server must be off.
power_new() {
	cd "$DIR"
	rm -rf "$1"
	[ ! -e known_hosts ] || sed -i "/^$SUBNET.$1 /d" known_hosts
	mkdir -p "$1"/{root,upper}
	cp -a "$IMAGE/var" "$1"
	unshare --mount "${self[@]}" create_disk "$1"
	power_on "$1"
}

# /var is not part of the overlay, because containerd cannot put its own overlays on an overlay.
mount_root() {
	cd "$DIR/$1"
	rm -rf work
	mkdir work
	mount -t overlay -o "volatile,redirect_dir=on,lowerdir=$IMAGE,upperdir=upper,workdir=work" overlay root
	mount --bind var root/var
	cd root
}

create_disk() {
	mount_root "$1"
	echo "server$1" >etc/hostname
	printf '%s\n' '127.0.0.1 localhost' "127.0.1.1 server$1" >etc/hosts
	echo 'nameserver 127.0.0.1' >etc/resolv.conf
	tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
	ssh-keygen -q -t ed25519 -N '' -f etc/ssh/ssh_host_ed25519_key
	echo 'HostKey /etc/ssh/ssh_host_ed25519_key' >etc/ssh/sshd_config.d/key.conf
	echo "$SUBNET.$1 $(cat etc/ssh/ssh_host_ed25519_key.pub)" >>"$DIR/known_hosts"
	for home in root home/*; do
		install -D -m 600 "$DIR/key.pub" "$home/.ssh/authorized_keys"
		chown -R --reference="$home" "$home/.ssh"
	done
	sed -i /pam_motd/d etc/pam.d/sshd
	# A container sees the CPU, memory and disk usage of the host, so other tests would make its node busy.
	[ "$BACKEND" = vm ] || echo 'SHOALD_OPTS="--busy-at=off"' >etc/default/shoald
	for unit in "${masked[@]}"; do ln -sf /dev/null "etc/systemd/system/$unit"; done
	# The gateway does not exist, so no packet leaves the subnet even if the host forwards packets.
	cat >etc/systemd/system/eth0.service <<-END
		[Unit]
		Before=network.target
		Wants=network.target
		[Service]
		Type=oneshot
		RemainAfterExit=yes
		ExecStart=ip address add $SUBNET.$1/24 dev eth0
		ExecStart=ip link set eth0 address $(printf 02:00:00:00:00:%02x "$1") up
		ExecStart=ip route add default via $SUBNET.253
	END
	ln -s ../eth0.service etc/systemd/system/multi-user.target.wants/
	[ "$BACKEND" != vm ] || mke2fs -q -t ext4 -E lazy_itable_init=0 -d . ../disk 8G
}

power_on() {
	mkdir "$cgroup/$1"
	(
		echo 0 >"$cgroup/$1/cgroup.procs"
		exec setsid --fork "${self[@]}" "run_$BACKEND" "$1" </dev/null >>"$DIR/$1/console" 2>&1
	)
}

run_vm() {
	ip tuntap add "$NAME-$1" mode tap
	ip link set "$NAME-$1" master "$NAME" up
	# The CPU lacks features that are slow to emulate.
	exec qemu-system-x86_64 -machine q35,sata=off -accel tcg,tb-size=512 -smp 1 -m 2048 \
		-cpu max,erms=off,la57=off,smap=off,smep=off,pku=off,avx=off,avx2=off -nodefaults -display none -serial stdio \
		-kernel "$IMAGE/vmlinuz" -initrd "$IMAGE/initrd.img" -device virtio-rng-pci \
		-append "root=/dev/vda rw console=ttyS0 quiet net.ifnames=0 fsck.mode=skip mitigations=off init_on_alloc=0 \
			tsc=reliable no_timer_check cryptomgr.notests" -drive "if=virtio,format=raw,cache=unsafe,file=$DIR/$1/disk" \
		-netdev "tap,id=net,ifname=$NAME-$1,script=no,downscript=no" -device virtio-net-pci,netdev=net,romfile=
}

run_container() {
	# The kernel reports a reboot in a PID namespace as SIGHUP.
	local status=129
	while [ $status = 129 ]; do
		status=0
		unshare --pid --fork --mount --uts --ipc --net "${self[@]}" boot_container "$1" 3</proc/self/ns/net || status=$?
		remove_cgroup "$cgroup/$1/system"
		remove_link "$NAME-$1"
	done
}

# File descriptor 3 is the network namespace of the host.
boot_container() {
	mkdir "$cgroup/$1/system"
	echo 0 >"$cgroup/$1/system/cgroup.procs"
	nsenter --net=/proc/self/fd/3 ip link add "$NAME-$1" master "$NAME" up type veth peer name eth0 netns 1
	mount_root "$1"
	mount -t proc proc proc
	# Only the network settings belong to the container.
	mount --bind proc/sys/net proc/sys/net
	mount --rbind proc/sys proc/sys
	mount -o remount,bind,ro proc/sys
	echo 0 >proc/sys/net/ipv4/ip_forward # a new namespace inherits the host's value
	mount -t sysfs -o ro sysfs sys
	mount -t bpf bpf sys/fs/bpf
	mount -t tmpfs -o mode=755 tmpfs dev
	cp -a /dev/{null,zero,full,random,urandom,tty} dev
	mkdir dev/pts dev/net
	[ ! -e /dev/net/tun ] || cp -a /dev/net/tun dev/net # for wireguard-go
	mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
	ln -s pts/ptmx dev/ptmx
	pivot_root . mnt
	exec env -i container=shoal /usr/bin/unshare --cgroup /bin/sh -ec '
		umount --lazy /mnt
		mount --make-rshared /
		mount -t cgroup2 cgroup2 /sys/fs/cgroup
		exec setpriv --bounding-set -sys_time,-sys_module,-audit_control,-mac_admin /lib/systemd/systemd' 3<&-
}

remove_cgroup() {
	[ -d "$1" ] || return 0
	echo 1 >"$1/cgroup.kill"
	for _ in $(seq 1200); do
		grep -q 'populated 1' "$1/cgroup.events" || break
		sleep 0.05
	done
	find "$1" -type d -delete
}

# The kernel may be removing the link together with its namespace.
remove_link() { ip link delete "$1" 2>/dev/null || ! ip link show "$1" 2>/dev/null; }

power_off() {
	remove_cgroup "$cgroup/$1"
	remove_link "$NAME-$1"
}

# All mounts are in the namespaces of the servers, and end with their processes.
down() {
	# The test runner adds this CPU time to the step.
	[ ! -d "$cgroup" ] || [ ! -e "${SHOAL_TEST_CPU:-}" ] || cat "$cgroup/cpu.stat" >>"$SHOAL_TEST_CPU"
	remove_cgroup "$cgroup"
	for link in /sys/class/net/"$NAME"*; do remove_link "${link##*/}"; done
	rm -rf "$DIR"
}

down_at_end_of_input() {
	read -r _ || true
	down
}

# The script is in the environment, so that it does not fill the output of ps.
self=(bash -euo pipefail -c 'eval "$SCRIPT"' "$NAME")
"$@"
