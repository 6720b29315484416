// Package machine tests Shoal's Debian package on a machine as people have it: Debian 12 in QEMU, with systemd, dockerd
// and ufw. Scripts in testdata say what somebody types there. Those of one directory run in the order of their names,
// on one machine; those of testdata/without-dockerd begin by removing dockerd.
package machine
