# Shoal. The two commands that matter: make demo, make test.
SHELL := /bin/sh
export CGO_ENABLED := 0
export RUN BASE SHARD VULNDB
HOSTS ?= 3
VERSION := $(shell packaging/version)
ARCHITECTURES := amd64 arm64
CLIENTS := darwin-arm64 darwin-amd64 windows-amd64
PLATFORMS = $(ARCHITECTURES:%=linux-%) $(CLIENTS)
IMAGE_ARCH = $(shell go env GOARCH)
MACHINES := bookworm-amd64 trixie-amd64 forky-amd64 trixie-arm64
# With SHOAL_OPTIONAL set, a test fails instead of being skipped. See test/framework/need.
NO_SKIPS := SHOAL_OPTIONAL=$$SHOAL_OPTIONAL
LAB_TEST := $(NO_SKIPS) go test -tags lab -count=1
MACHINE_TEST := $(LAB_TEST) -v -timeout 60m ./test/system/machine
LDFLAGS := -s -w -X main.version=$(VERSION)
PACKAGES := test/tools/setup/packages
RUNNER := go run ./test/tools/runner
GOLANGCI := .cache/tools/golangci-lint

.PHONY: help setup build build-race clients builder deb release demo lab lab-down lab-heal pictures
.PHONY: bench bench-vm bench-volumes bench-https bench-policy bench-floating bench-forward bench-tunnel bench-kubernetes
.PHONY: bench-addresses bench-standby bench-deploy bench-nodes audit sample-images
.PHONY: lint check test test-unit test-race test-e2e test-long test-shard test-all test-status test-builder
.PHONY: vm machine machine-without-dockerd sim soak stacks migration
.DEFAULT_GOAL := help

# The compiler needs 15% less CPU time with fewer garbage collections. Labs and benchmarks must not inherit this.
build build-race clients builder release audit $(GOLANGCI): export GOGC := 400

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' Makefile

setup:
	@$(PACKAGES) run

build: sample-images ## build shoald, shoal-log, netctl and the sample images into bin/
	@mkdir -p bin
	go build -ldflags '$(LDFLAGS)' -o bin/ ./cmd/shoald ./cmd/shoal-log ./cmd/netctl
	go build -ldflags '-s -w' -o bin/ ./test/tools/webapp ./test/tools/soakapp
	go build -o bin/ ./test/tools/labctl ./test/tools/underload ./bench/mesh
	go run ./test/tools/image -bin bin/webapp -tag shoal/webapp:latest -o bin/webapp.tar

build-race: ## build shoald with the race detector into bin/race/
	@$(PACKAGES) race
	CGO_ENABLED=1 go build -race -ldflags '$(LDFLAGS)' -o bin/race/ ./cmd/shoald

clients: ## build netctl for macOS and Windows into bin/; set GOARCH=arm64 for Apple silicon
	GOOS=darwin go build -ldflags '$(LDFLAGS)' -o bin/darwin/ ./cmd/netctl
	GOOS=darwin go build -o /dev/null ./test/tools/image # make release runs it
	GOOS=windows go build -ldflags '$(LDFLAGS)' -o bin/windows/ ./cmd/netctl

builder: ## build shoal-build into bin/; it contains BuildKit, so the first build takes minutes
	@mkdir -p bin
	go build -C cmd/shoal-build -ldflags '-s -w' -o ../../bin/ .

deb: build builder ## build the Debian package bin/shoal_*.deb
	packaging/deb $(VERSION)

# These targets also run on macOS and without root, so they may run no program that is built for Linux.
release: $(PLATFORMS:%=programs-%) sample-images ## build bin/netctl, and the packages and archives in bin/release
	go build -trimpath -ldflags '$(LDFLAGS)' -o bin/ ./cmd/netctl
	packaging/release $(VERSION) $(PLATFORMS)
	@packaging/check-go

audit: $(PLATFORMS:%=programs-%) ## check the programs of a release with govulncheck; VULNDB=DIR selects a local database
	packaging/audit $(PLATFORMS:%=bin/%/netctl*) $(ARCHITECTURES:%=bin/linux-%/shoal*)

programs-linux-%:
	GOOS=linux GOARCH=$* go build -trimpath -ldflags '$(LDFLAGS)' -o bin/linux-$*/ ./cmd/shoald ./cmd/shoal-log ./cmd/netctl
	GOOS=linux GOARCH=$* go build -C cmd/shoal-build -trimpath -ldflags '-s -w' -o ../../bin/linux-$*/ .

programs-%:
	GOOS=$(subst -, GOARCH=,$*) go build -trimpath -ldflags '$(LDFLAGS)' -o bin/$*/ ./cmd/netctl

release: IMAGE_ARCH = $(firstword $(ARCHITECTURES))
sample-images:
	GOOS=linux GOARCH=$(IMAGE_ARCH) go build -ldflags '-s -w -X main.version=v1' -o bin/whoami ./cmd/whoami
	GOOS=linux GOARCH=$(IMAGE_ARCH) go build -ldflags '-s -w -X main.version=v2' -o bin/whoami-v2 ./cmd/whoami
	go run ./test/tools/image -arch $(IMAGE_ARCH) -bin bin/whoami -tag shoal/whoami:latest -o bin/whoami.tar
	go run ./test/tools/image -arch $(IMAGE_ARCH) -bin bin/whoami-v2 -tag shoal/whoami:v2 -o bin/whoami-v2.tar

demo: setup build $(if $(filter 1,$(RACE)),build-race) ## run a three-node cluster through failures; RACE=1 adds the race detector
	test/tools/demo/run $(if $(filter 1,$(RACE)),-shoald $(CURDIR)/bin/race/shoald)

lab: setup build ## start a cluster of HOSTS=3 hosts on this machine
	bin/labctl up --hosts $(HOSTS)

lab-down: ## remove the lab
	bin/labctl down

lab-heal: ## restart the failed hosts and daemons of the lab
	bin/labctl heal

$(GOLANGCI): test/lint/tools/go.mod test/lint/tools/go.sum
	@$(PACKAGES) share
	go build -C test/lint/tools -ldflags '-s -w' -o $(CURDIR)/$@ github.com/golangci/golangci-lint/v2/cmd/golangci-lint
	@touch $@

# The runner installs and builds what its suites need.
prebuild-%:
	go run ./test/tools/prebuild $*

lint: ## run golangci-lint and the project's own rules
	$(RUNNER) lint rules

check: ## run the linters and tests that your changes affect; BASE=COMMIT selects what to compare with
	SHOAL_RACE_FOLLOWS=1 $(RUNNER) check "$$BASE"

test-unit: ## run the unit tests; needs only Go
	go test ./...

test: ## run the linters, unit tests, and a cluster of three hosts driven by the docker CLI
	$(RUNNER) lint cli unit

test-race: ## test the concurrent packages and a cluster under the race detector
	$(RUNNER) race

test-e2e: ## test clusters driven by the docker CLI, and clusters under traffic while components fail
	$(RUNNER) cli e2e

test-long: ## run the rest of CI after make test; installs QEMU, Chromium and clang
	$(RUNNER) lint-extra builder race e2e conformance upgrade sim webui integration soak demo clients vm

test-shard: ## run a third of CI; SHARD is 1, 2 or 3
	SHOAL_RACE_FOLLOWS=1 $(RUNNER) shard "$$SHARD"

test-all: ## run every test that has not passed at this commit; PARTS and SEED are optional
	go run ./test/tools/testall $(PARTS)

test-status: ## list which parts of test-all have passed at which commit
	@go run ./test/tools/testall -status

pictures: ## update the screenshots of the web UI in docs/images
	PICTURES=$(CURDIR)/.cache/page $(RUNNER) webui
	go run ./bench/scale cluster -nodes 50 -gossip 0 -steps page
	for image in docs/images/*.png; do cp .cache/page/$${image##*/} $$image || exit; done

test-builder: setup build builder ## linters and tests of shoal-build, and docker build on a lab
	@$(PACKAGES) conformance builder
	$(RUNNER) builder
	$(LAB_TEST) -run '^TestBuild$$' ./test/conformance

vm: setup ## run RUN="command" under a kernel that has IPVS
	@$(PACKAGES) vm
	test/tools/vm/run -- sh -c "$$RUN"

sim: ## the long simulation
	SHOAL_SIM=long go test -count=1 -timeout 60m ./test/sim

soak: setup build builder ## run all features together through faults; SOAK="-time 1h -seed 7" passes options
	$(LAB_TEST) -v -timeout 0 ./test/soak -run '^TestSoak$$' $(SOAK)

machine: $(MACHINES:%=machine-%) machine-without-dockerd ## install the package on Debian 12, 13 and testing, in QEMU

machine-without-dockerd: machine-bookworm-amd64
	SHOAL_MACHINE=bookworm-amd64 $(MACHINE_TEST) -run '^TestWithoutDockerd$$'

machine-%: setup build release
	@$(PACKAGES) machine
	test/system/machine/image $*
	GOARCH=arm64 go build -ldflags '-s -w' -o bin/linux-arm64/ ./cmd/whoami
	SHOAL_MACHINE=$* $(MACHINE_TEST) -run '^TestMachine$$'

stacks: setup build ## WordPress and Prometheus on a lab; a database that moves, with its files on NFS
	@$(PACKAGES) vm conformance
	test/system/stacks/build
	$(LAB_TEST) -v -run '^TestStacks$$' ./test/conformance
	go test -tags lab -c -o .cache/conformance.test ./test/conformance
	test/tools/vm/run --count --timeout 1800 --env SHOAL_LAB_PATIENCE=5 --env $(NO_SKIPS) \
		-- .cache/conformance.test -test.v -test.run '^TestNFS$$'

migration: setup build ## a swarm of three dockerds moves to Shoal under load, and back
	@$(PACKAGES) vm migration forky
	test/system/stacks/build mysql
	$(LAB_TEST) -v -timeout 30m -run '^TestMigration$$' ./test/system/migrate
	SHOAL_DOCKERD=forky $(LAB_TEST) -v -p 1 -timeout 30m \
		-run '^(TestMigration|TestLabAdopt)$$' ./test/system/migrate ./test/integration/adopt
	go test -tags lab -c -o .cache/migrate.test ./test/system/migrate
	test/tools/vm/run --count --timeout 2400 --env SHOAL_LAB_PATIENCE=5 --env $(NO_SKIPS) \
		-- .cache/migrate.test -test.v -test.run '^TestRoutingMesh$$'

bench: setup build ## compare Shoal's datapaths with their peers; the report is in .cache/bench
	@$(PACKAGES) bench
	bin/mesh $(BENCH)

bench-volumes: setup build ## move volumes beside rsync, and move PostgreSQL under pgbench
	@$(PACKAGES) volumes
	test/system/stacks/build postgres
	go run ./bench/volumes -only copy,changes,database $(BENCH)

bench-standby: setup build ## measure standby copies: the pause, a round beside rsync, pgbench and a failover
	@$(PACKAGES) volumes
	test/system/stacks/build postgres
	go run ./bench/volumes -rounds 3 -only standby-1g,standby-10k,standby-100k,standby-library,standby-pgbench,standby-10g-xfs $(BENCH)

bench-https: setup build ## compare the HTTPS proxy with Traefik, Caddy, nginx and HAProxy
	@$(PACKAGES) https
	go run ./bench/https $(BENCH)

bench-policy: setup build ## measure the cost of network policy, and how fast it follows new tasks and labels
	go run ./bench/policy $(BENCH)

bench-forward: setup build ## compare netctl forward with ssh -L
	@$(PACKAGES) forward
	CGO_ENABLED=0 go run ./bench/forward $(BENCH)

bench-deploy: setup deb ## compare netctl compose with docker compose over SSH on a slow link
	@$(PACKAGES) servers
	go run ./bench/deploy $(BENCH)

bench-floating: setup build ## measure the failover of floating addresses beside keepalived
	@$(PACKAGES) floating
	go run ./bench/floating $(BENCH)

bench-addresses: setup build ## compare static addresses, services on the LAN and outbound gateways with plain setups
	go run ./bench/addresses $(BENCH)

bench-tunnel: setup build ## compare tunnel nodes with plain WireGuard, and measure their idle cost
	@$(PACKAGES) bench
	CGO_ENABLED=0 go run ./bench/tunnel $(BENCH)

bench-nodes: setup build ## compare clusters of 4, 40 and 100 real daemons with Docker Swarm
	@$(PACKAGES) forky
	go run ./bench/nodes $(BENCH)

bench-kubernetes: setup build ## compare Shoal with Kubernetes; requires micromamba and cgroup v1
	@$(PACKAGES) kubernetes
	go run ./bench/kubernetes $(BENCH)

bench-vm: setup build ## run a shorter benchmark in QEMU, on a kernel that has IPVS
	@$(PACKAGES) vm bench
	@mkdir -p .cache/bench
	test/tools/vm/run --count --timeout 3600 --rw .cache/bench -- bin/mesh -title vm -rounds 6 -slice 50ms -services 1000 -patience 5m $(BENCH)
