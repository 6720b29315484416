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
	{"upgrades", "SHOAL_RELEASES=all go run ./test/tools/runner upgrade"},
	{"extra", "go run ./test/tools/runner extra"},
	{"vm-extra", "go run ./test/tools/runner vm-extra"},
	{"firewalls", packages + "run firewalls; make sample-images; " + labTest +
		"-tags lab -run '^TestLabFirewalls$' ./test/integration/ports"},
	{"scripts", packages + "run conformance; make build; " + labTest +
		"-tags lab -timeout 30m -parallel 8 -run '^TestScripts$/^(debian|installed)$' ./test/conformance"},
	{"soak", "make soak SOAK='-time 15m -from-release'"},
	{"edits", packages + "run; make build; " + labTest +
		"-tags lab -timeout 60m ./test/soak/edits -run '^TestLabEditsLoseNoData$' -edits.time 15m"},
	{"disks", packages + "run; make build; " + labTest +
		"-tags lab -timeout 60m ./test/soak/edits -run '^TestLabDisksKeepTheNewestData$' -edits.time 15m"},
	{"bind", packages + "run bind; make build; " + labTest +
		"-tags lab,bind -run '^TestBIND$' ./test/integration/https"},
	{"standby", packages + "run standby; make build; SHOAL_VOLUME_FAULTS=all " + labTest +
		"-tags lab -timeout 30m ./test/integration/standbyfaults"},
	{"sim", "make sim"},
	{"builder", "make test-builder"},
	{"stacks", "make stacks"},
	{"migration", "make migration"},
	{"install-vm", packages + "run servers vm; make build; SHOAL_SERVERS=vm SHOAL_LAB_PATIENCE=10 " + labTest +
		"-tags lab -timeout 2h -run Cluster/install ./test/integration/install"},
	{"machine-bookworm-amd64", "make machine-without-dockerd"},
	{"machine-trixie-amd64", "make machine-trixie-amd64"},
	{"machine-forky-amd64", "make machine-forky-amd64"},
	{"machine-trixie-arm64", "make machine-trixie-arm64"},
}
