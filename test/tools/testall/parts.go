package main

// part is a shell command that installs what it needs and runs some tests.
type part struct{ name, command string }

const (
	packages = "test/tools/setup/packages "
	labTest  = "SHOAL_OPTIONAL=$SHOAL_OPTIONAL go test -count=1 "
)

// parts lists all tests. A part should take less than an hour, because an interrupted part starts again.
var parts = []part{
	{"shard-1", ".ci/run 1"},
	{"shard-2", ".ci/run 2"},
	{"shard-3", ".ci/run 3"},
	// Rolling upgrades from every release. Run it after changes to stored and wire formats.
	{"upgrades", "SHOAL_RELEASES=all go run ./test/tools/runner upgrade"},
	// Run it after changes to bench, the Docker API or node/runtime.
	{"extra", "go run ./test/tools/runner extra"},
	// Run it after changes to dataplane or overlay.
	{"vm-extra", "go run ./test/tools/runner vm-extra"},
	// ufw, firewalld and dockerd. Run it after changes to the host firewall rules.
	{"firewalls", packages + "run firewalls; make sample-images; " + labTest +
		"-tags lab -run '^TestLabFirewalls$' ./test/integration/ports"},
	// All scripts with each docker CLI. Run it after changes to the Docker API.
	{"scripts", packages + "run conformance; make build; " + labTest +
		"-tags lab -timeout 30m -parallel 8 -run '^TestScripts$/^(debian|installed)$' ./test/conformance"},
	// A longer soak test. Run it after changes to any cluster feature.
	{"soak", "make soak SOAK='-time 15m -from-release'"},
	// Generated changes to projects. Run it after changes to control/orchestrate/loss or cmd/netctl/stackfile.
	{"edits", packages + "run; make build; " + labTest +
		"-tags lab -v -timeout 60m ./test/soak/edits -run '^TestLabEditsLoseNoData$' -edits.time 15m"},
	// Old, cloned and full disks. Run it after changes to node/standby, control/orchestrate/localvolumes or the
	// admission of nodes.
	{"disks", packages + "run; make build; " + labTest +
		"-tags lab -v -timeout 60m ./test/soak/edits -run '^TestLabDisksKeepTheNewestData$' -edits.time 15m"},
	// DNS-01 with Debian's bind9, and a leader kill at each step. Run it after changes to control/certs.
	{"bind", packages + "run bind; make build; " + labTest +
		"-tags lab,bind -run '^TestBIND$' ./test/integration/https"},
	// The data of three databases after a power cut or a daemon kill in each phase of a round and a failover. Run it
	// after changes to node/standby, node/freezer, node/volume or node/volumemove.
	{"standby", packages + "run standby; make build; SHOAL_VOLUME_FAULTS=all " + labTest +
		"-tags lab -timeout 30m ./test/integration/standbyfaults"},
	// A simulation with up to 1,000 nodes. Run it after changes to Raft membership, dispatch or gossip.
	{"sim", "make sim"},
	// More build options, buildx and Compose. Run it after changes to cmd/shoal-build or node/builder.
	{"builder", "make test-builder"},
	// The stacks in examples, and a database on NFS. Run it after changes to stacks or volumes.
	{"stacks", "make stacks"},
	// A real swarm moves to Shoal under load, and back. SHOAL_DOCKERD=forky uses a newer dockerd, and tests netctl
	// adopt. Run it after changes to cmd/netctl/adopt, cmd/netctl/migrate, cmd/netctl/transfer or
	// node/netsync/hostports.go.
	{"migration", "make migration"},
	// netctl install on virtual machines instead of containers. Run it after changes to cmd/netctl/provision.
	{"install-vm", packages + "run servers vm; make build builder; SHOAL_SERVERS=vm SHOAL_LAB_PATIENCE=10 " +
		labTest + "-tags lab -timeout 2h -run Cluster/install ./test/integration/install"},
	// The package on Debian 12, 13 and testing, with systemd, AppArmor, dockerd and ufw. make machine runs all
	// machines. The arm64 machine runs a short script, and requires Linux 6.7 on the host. Disks and transcripts are in
	// .cache/machine. Run these parts after changes to packaging, or to how shoald starts, stops or shares the host.
	{"machine-bookworm-amd64", "make machine-without-dockerd"},
	{"machine-trixie-amd64", "make machine-trixie-amd64"},
	{"machine-forky-amd64", "make machine-forky-amd64"},
	{"machine-trixie-arm64", "make machine-trixie-arm64"},
}
