# Builds the root file system of an empty server in the directory IMAGE, unless it exists.
# Arguments: IMAGE SUITE BACKEND
image=$1 suite=$2 backend=$3
mkdir -p "$(dirname "$image")"
exec 9>"$image.lock"
flock 9
[ ! -e "$image" ] || exit 0
rm -rf "$image.new"

installed=systemd-sysv,dbus,openssh-server,sudo,curl,ca-certificates,ufw,iproute2,procps
[ "$backend" != vm ] || installed+=,udev,kmod,initramfs-tools,zstd,linux-image-cloud-amd64
export dependencies="containerd runc nftables tini" optional=wireguard-go
[ "$suite" = bookworm ] || optional+=" firewalld docker-cli docker-compose docker.io rpm dnf"

# A small initrd loads much faster under emulation.
configure_initrd() {
	mkdir -p etc/initramfs-tools/conf.d
	printf '%s\n' MODULES=list RESUME=none >etc/initramfs-tools/conf.d/small
	printf '%s\n' virtio_pci virtio_blk virtio_net ext4 crc32c >etc/initramfs-tools/modules
}

download() {
	APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get install -y --download-only -o Dir::Cache::Archives="$PWD" "$@"
}

create_repository() {
	mkdir -p srv/packages/partial
	cd srv/packages
	download $dependencies
	required=(*.deb)
	download $dependencies $optional
	# Every test installs these packages, and xz would take most of that time.
	for package in "${required[@]}"; do
		dpkg-deb --raw-extract "$package" unpacked
		dpkg-deb -Znone --build unpacked "$package"
		rm -r unpacked
	done
	rm -rf partial lock
	dpkg-name ./*.deb
	dpkg-scanpackages . >Packages
	printf 'Date: %s\nSHA256:\n %s %s Packages\n' "$(date -Ru -d 2020-01-01)" "$(sha256sum <Packages | cut -c-64)" \
		"$(stat -c %s Packages)" >Release
}

# mmdebstrap runs its hooks with sh, which does not pass on functions.
functions=$(declare -f)
export functions
hook='cd "$1" && bash -ec "$functions"\;'
# mmdebstrap ignores the host's apt settings. A host that uses a snapshot mirror accepts its expired index.
valid_until=true
eval "$(apt-config shell valid_until Acquire::Check-Valid-Until/b)"
unshare --mount mmdebstrap --mode=root --format=directory --variant=minbase --include="$installed" \
	--dpkgopt=force-unsafe-io --aptopt="Acquire::Check-Valid-Until \"$valid_until\"" \
	--essential-hook="${hook}configure_initrd" --customize-hook="${hook}create_repository" \
	"$suite" "$image.new" "deb http://deb.debian.org/debian $suite main"

cd "$image.new"
echo 'deb [trusted=yes] file:/srv/packages ./' >etc/apt/sources.list
rm -f etc/ssh/ssh_host_* var/lib/dbus/machine-id
chroot . useradd --create-home --shell /bin/bash admin
chroot . useradd --create-home --shell /bin/bash --groups sudo anna
echo anna:anna-password | chroot . chpasswd
echo 'admin ALL=(ALL:ALL) NOPASSWD: ALL' | install -m 440 /dev/stdin etc/sudoers.d/admin
mv "$image.new" "$image"
