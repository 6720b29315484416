// Package machine tests Shoal's Debian package on complete systems: Debian in QEMU, with systemd, cgroup v2 and
// AppArmor. SHOAL_MACHINE selects the suite and the architecture, for example trixie-amd64. The scripts in testdata
// contain what a user types. The scripts of one directory run on one machine, in the order of their names.
package machine
