# The steps that netctl runs on a server, as root. netctl pipes this file to
# "bash -s -- STEP ARGUMENT...", followed by the step's input. Every step can be repeated after an interruption.
set -euo pipefail
export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
umask 022
cache=/var/cache/shoal

has() { command -v "$1" >/dev/null; }
fail() { echo "$*" >&2 && exit 1; }

format=
if [ -e /etc/debian_version ] && has apt-get; then
	format=deb
elif has dnf; then
	format=rpm
fi

# version_of prints the version of a package that is completely installed.
version_of() {
	case $format in
	deb) dpkg-query -W -f '${db:Status-Status} ${Version}' "$1" 2>/dev/null | sed -n 's/^installed //p' ;;
	rpm) rpm -q --quiet "$1" && rpm -q --qf '%{VERSION}' "$1" ;;
	esac || true
}

# step_facts prints one fact on each line. See parseFacts.
step_facts() {
	echo "hostname $(uname -n)"
	echo "kernel $(uname -r)"
	echo "clock $(date +%s)"
	echo "format $format"
	echo "arch $([ "$format" = deb ] && dpkg --print-architecture || uname -m)"
	echo "free $(df -Pk /var/cache /usr | awk 'NR > 1 && (NR == 2 || $4 < min) { min = $4 } END { print min }')"
	[ -d /run/systemd/system ] || { echo "missing systemd" && return; }
	has ip && has ss || { echo "missing the package iproute2" && return; }
	unshare --net ip link add probe type vxlan id 1 dstport 4789 2>/dev/null ||
		echo "missing a kernel that allows network namespaces and VXLAN (modprobe vxlan)"
	grep -qsw memory /sys/fs/cgroup/cgroup.controllers || [ -d /sys/fs/cgroup/memory ] || echo "no-memory-controller"
	echo "version $(version_of shoal)"
	echo "docker-package $(version_of shoal-docker)"
	! systemctl is-active --quiet shoald.service || echo "running"
	[ ! -e /var/lib/shoal/membership.json ] || echo "state"
	[ ! -e $cache/untested ] || echo "untested"
	[ ! -e $cache/previous ] || echo "previous $(<$cache/previous)"
	[[ $(ufw status 2>/dev/null) != "Status: active"* ]] || echo "firewall ufw"
	! systemctl is-active --quiet firewalld.service || echo "firewall firewalld"
	ip -o address show up scope global | awk '!/ temporary / { print "address", $2, $4 }'
	ss -Hlntu | awk '{ sub(/.*:/, "", $5); print "port", $5 "/" $1 }' | sort -u
}

step_wireguard() {
	unshare --net ip link add probe type wireguard 2>/dev/null || { has wireguard-go && [ -c /dev/net/tun ]; } ||
		fail "tunnel nodes require WireGuard on every node: run modprobe wireguard," \
			"or install wireguard-go, which requires /dev/net/tun"
}

# step_await PORT waits until shoald listens on a TCP port.
step_await() {
	until [ -n "$(ss -Hlnt "sport = :$1")" ]; do
		((SECONDS < 60)) || fail "shoald does not listen on port $1"
		sleep 0.1
	done
}

step_api() { exec netctl --host unix:///run/shoal/shoal.sock system dial-stdio; }

# step_listen ADDRESS PORT/PROTOCOL... accepts connections and prints datagrams until its input ends. It uses only
# systemd's tools, so that ports are tested before anything is installed.
step_listen() {
	local address=$1 port
	trap 'kill $(jobs -p) 2>/dev/null; wait' EXIT
	for port in "${@:2}"; do
		case $port in
		*/tcp) timeout 120 systemd-socket-activate -l "$address:${port%/*}" sleep 120 & ;;
		*/udp) timeout 120 systemd-socket-activate -l "$address:${port%/*}" --datagram sh -c 'exec cat <&3' & ;;
		esac
		until [ -n "$(ss -Hln "--${port#*/}" "sport = :${port%/*}")" ]; do
			kill -0 $! 2>/dev/null || fail "cannot listen on port $port"
			sleep 0.05
		done
	done
	echo ready
	read -r || true
}

# step_probe ID=PROTOCOL/ADDRESS/PORT... prints the ID of each TCP port that accepts a connection, and sends each UDP
# port its ID.
step_probe() {
	local probe
	for probe; do
		case ${probe#*=} in
		# The timeout must not include the start of a program, which takes seconds on an overloaded server.
		tcp/*) if read -rt 5 < <(echo 3>"/dev/${probe#*=}"); then echo "${probe%=*}"; else kill $!; fi ;;
		udp/*) for _ in 1 2 3; do printf '\n%s\n' "${probe%=*}" >"/dev/${probe#*=}" && sleep 0.2; done ;;
		esac 2>/dev/null &
	done
	wait
}

step_checksum() { [ ! -e "$cache/$1" ] || sha256sum <"$cache/$1" | cut -d ' ' -f 1; }

# step_upload FILE SHA256 stores its input.
step_upload() {
	mkdir -p $cache
	trap 'rm -f $cache/upload.$$' EXIT
	cat >$cache/upload.$$
	[ "$(step_checksum upload.$$)" = "$2" ] || fail "the copy is incomplete"
	sync $cache/upload.$$
	mv $cache/upload.$$ "$cache/$1"
}

# step_repack FILE rebuilds the installed Debian package, whose file a manual installation does not keep.
step_repack() {
	local root=$cache/repack name
	rm -rf $root
	mkdir -p $root/DEBIAN
	# Minimal images exclude documentation, so some listed files do not exist.
	dpkg-query -L shoal | sed -n 's|^/||p' | tar -C / -c --no-recursion --ignore-failed-read -T - | tar -C $root -x
	dpkg-query -s shoal | sed -E '/^(Status|Config-Version|Conffiles):|^ \//d' >$root/DEBIAN/control
	for name in $(dpkg-query --control-list shoal); do
		install -m 755 <(dpkg-query --control-show shoal "$name") "$root/DEBIAN/$name"
	done
	dpkg-query -W -f '${Conffiles}\n' shoal | while read -r name _; do
		[ ! -f "$root$name" ] || echo "$name"
	done >$root/DEBIAN/conffiles
	dpkg-deb -Znone --build $root $root.deb
	sync $root.deb
	mv $root.deb "$cache/$1"
	rm -rf $root
}

# step_schema [FILE] prints the schema in a cached file, or the installed schema. It prints nothing if there is none.
# It searches a package's archive instead of extracting it, because minimal RPM systems have neither cpio nor tar.
step_schema() {
	local file=/usr/share/shoal/schema.json
	[ $# = 0 ] || file=$cache/$1
	case $file in
	*.deb) dpkg-deb --fsys-tarfile "$file" ;;
	*.rpm) rpm2cpio "$file" || [ $? = 1 ] ;; # it exits with 1, because nfpm records another size for the archive
	*) [ ! -e "$file" ] || cat "$file" ;;
	esac | { grep -ao '{"Protocol":[0-9][0-9]*,"StoredFields":.*}$' || [ $? = 1 ]; }
}

# step_remember UPGRADE VERSION records the version to roll back to.
step_remember() {
	echo "$1 $2" >$cache/previous.new
	sync $cache/previous.new
	mv $cache/previous.new $cache/previous
	sync $cache
}

# A file marks a node that joins paused, until its overlay network has passed the test.
step_untested() { touch $cache/untested && sync $cache; }
step_tested() { rm -f $cache/untested; }

# step_prune VERSION... deletes the cached packages of all other versions.
step_prune() {
	local version others=()
	for version; do others+=(! -name "*_${version}_*"); done
	find $cache -maxdepth 1 -name 'shoal*_*_*' "${others[@]}" -delete
}

# logged runs a package manager, which must not notice if the connection breaks. On a new server, cloud-init or
# unattended-upgrades often holds apt's locks for minutes. It prints only while it waits.
logged() {
	local end=$((SECONDS + 600))
	until "$@" </dev/null >$cache/log 2>&1 9>&-; do
		if ((SECONDS > end)) || ! grep -Eq 'Could not get lock|locked by another process' $cache/log; then
			tail -n 15 $cache/log >&2
			return 1
		fi
		(trap '' PIPE && echo "waiting") 2>/dev/null || true
		sleep 2
	done
}

# lock waits for the step of an interrupted run, and repairs dpkg's database after a power failure.
lock() {
	trap '' HUP
	mkdir -p $cache
	exec 9>$cache/lock
	flock 9
	if [ -n "$(ls -A /var/lib/dpkg/updates 2>/dev/null)" ]; then
		logged dpkg --force-confold --configure -a || true # a half-installed package is reinstalled next
	fi
}

apt_install() {
	logged apt-get install -y --no-remove --reinstall --allow-downgrades -o Dpkg::Options::=--force-confold "$@"
}

# step_download FILE... fetches the dependencies of packages.
step_download() {
	lock
	if [ $format = rpm ]; then
		logged dnf install -y --downloadonly "${@/#/$cache/}"
	elif ! apt_install --download-only "${@/#/$cache/}" 2>/dev/null; then
		logged apt-get update || true # an unrelated repository may be broken
		apt_install --download-only "${@/#/$cache/}"
	fi
}

# step_install [FILE...] installs packages, and makes sure that the installed daemon runs.
step_install() {
	lock
	if [ $# = 0 ]; then
		:
	elif [ $format = rpm ]; then
		logged dnf install -y "${@/#/$cache/}"
	else
		apt_install "${@/#/$cache/}"
	fi
	systemctl is-enabled --quiet shoald.service || systemctl enable --quiet shoald.socket shoald.service
	if [[ $(readlink "/proc/$(systemctl show --value -p MainPID shoald.service)/exe") = *"(deleted)" ]]; then
		systemctl restart shoald.service # policy-rc.d has kept the package from doing so
	fi
	systemctl is-active --quiet shoald.service || systemctl start shoald.socket shoald.service
}

# step_uninstall removes the packages, and the link of step_link. It keeps /var/lib/shoal.
step_uninstall() {
	local name names=()
	lock
	for name in shoal-docker shoal; do [ -z "$(version_of $name)" ] || names+=("$name"); done
	[ ${#names[@]} = 0 ] || logged "$([ $format = rpm ] && echo dnf || echo apt-get)" remove -y "${names[@]}"
	[ "$(readlink /usr/bin/docker)" != netctl ] || rm /usr/bin/docker
}

# A file in /run identifies the current boot. A reboot through logind would require D-Bus. The input is the record for
# step_rebooted.
step_reboot() {
	touch /run/netctl-rebooting
	mkdir -p $cache
	cat >$cache/reboot
	echo rebooting
	systemctl start --no-block --job-mode=replace-irreversibly reboot.target
}

step_booted() { [ ! -e /run/netctl-rebooting ] || fail "the server has not rebooted yet"; }

# step_rebooted prints the record of step_reboot if the server has rebooted since. After a day, the user probably has a
# new reason to reboot.
step_rebooted() {
	if [ -e $cache/reboot ] && [ ! -e /run/netctl-rebooting ]; then find $cache/reboot -mtime -1 -exec cat {} +; fi
}

step_forget_reboot() { rm -f $cache/reboot; }

step_restarts() { systemctl show --value -p NRestarts shoald.service; }

step_journal() { journalctl --identifier shoald --identifier '(shoald)' --lines 5 --output cat --no-pager; }

# step_link lets the docker CLI connect over SSH, which runs "docker system dial-stdio" on the server. A package with
# the real CLI replaces the link. The step prints "shoal" if docker reaches Shoal without options.
step_link() {
	if [ -L /snap/bin/docker ]; then # it comes later in the PATH, so the link would hide it
		[ "$(readlink /usr/bin/docker)" != netctl ] || rm /usr/bin/docker
		echo snap
		return
	fi
	has docker || ln -sf netctl /usr/bin/docker
	if [ "$(command -v docker)" -ef /usr/bin/netctl ] || [ -n "$(version_of shoal-docker)" ]; then
		echo shoal
	fi
}

# step_grant gives the SSH user access to the API socket, and prints the user's name if that is new.
step_grant() {
	[[ " $(id -nG "$SUDO_USER") " != *" shoal-admin "* ]] || return 0
	gpasswd --add "$SUDO_USER" shoal-admin >/dev/null
	echo "$SUDO_USER"
}

"step_$1" "${@:2}"; exit
