# Shoal. The two commands that matter: make demo, make test.
SHELL := /bin/sh
export CGO_ENABLED := 0
export RUN
HOSTS ?= 3
VERSION := 0.1.0
LDFLAGS := -s -w -X main.version=$(VERSION)
LINTERS := $(CURDIR)/.cache/linters

.PHONY: help build clients builder deb demo test pictures test-builder lab lab-down lab-heal vm machine sim stacks migration bench bench-vm setup
.DEFAULT_GOAL := help

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' Makefile

setup:
	@test/tools/setup/packages run

build: ## shoald and netctl, static, into bin/
	@mkdir -p bin
	go build -ldflags '$(LDFLAGS)' -o bin/ ./cmd/shoald ./cmd/netctl
	go build -ldflags '-s -w -X main.version=v1' -o bin/whoami ./cmd/whoami
	go build -ldflags '-s -w -X main.version=v2' -o bin/whoami-v2 ./cmd/whoami
	go build -o bin/ ./test/tools/labctl ./test/tools/underload ./bench/mesh
	go run ./test/tools/image -bin bin/whoami -tag shoal/whoami:latest -o bin/whoami.tar
	go run ./test/tools/image -bin bin/whoami-v2 -tag shoal/whoami:v2 -o bin/whoami-v2.tar

clients: ## netctl for macOS and Windows, into bin/; GOARCH=arm64 for Apple's processors; minutes the first time
	GOOS=darwin go build -ldflags '$(LDFLAGS)' -o bin/darwin/ ./cmd/netctl
	GOOS=windows go build -ldflags '$(LDFLAGS)' -o bin/windows/ ./cmd/netctl

builder: ## shoal-build, for docker build, into bin/; it has BuildKit in it, and takes minutes the first time
	@mkdir -p bin
	go build -C cmd/shoal-build -ldflags '-s -w' -o ../../bin/ .

deb: build builder ## a Debian package of shoald, netctl and shoal-build: bin/shoal_*.deb
	packaging/deb $(VERSION)

demo: setup build ## three hosts on this machine run one service, and survive
	test/tools/demo/run

lab: setup build ## bring up HOSTS=3 hosts and leave them
	bin/labctl up --hosts $(HOSTS)

lab-down: ## take the lab away
	bin/labctl down

lab-heal: ## start again whatever of the lab was killed or cut
	bin/labctl heal

test: setup build ## every lane: tidy, unit, lab, e2e, vm, conformance, upgrade, short sim, page
	@test/tools/setup/packages vm
	@test/tools/setup/packages conformance
	@test/tools/setup/packages bench
	@test/tools/setup/packages bpf
	@test/tools/setup/packages page
	go run ./test/tools/runner

pictures: setup build ## the pictures of netctl ui in docs/ui
	@test/tools/setup/packages page
	go run ./test/tools/runner -only page
	go run ./bench/scale cluster -nodes 50 -gossip 0 -steps page
	cp .cache/page/*.png docs/ui/

test-builder: setup build builder ## what make test leaves out of docker build: linters, unit tests, scripts on labs
	@test/tools/setup/packages conformance
	@test/tools/setup/packages builder
	go build -modfile=test/lint/tools/go.mod -o $(LINTERS)/ tool
	cd cmd/shoal-build && go vet ./... && go vet -vettool=$(LINTERS)/go-errorlint ./... && $(LINTERS)/staticcheck ./...
	$(LINTERS)/revive -config test/lint/revive.toml -exclude cmd/shoal-build/protocol ./cmd/shoal-build/...
	go test -C cmd/shoal-build ./...
	SHOAL_REQUIRE=shoal-build go test -tags lab -count=1 -run '^TestBuild' ./test/conformance

vm: setup ## run RUN="command" under a kernel that has IPVS
	@test/tools/setup/packages vm
	test/tools/vm/run -- sh -c "$$RUN"

sim: ## the long simulation
	go test -count=1 -timeout 30m ./test/sim

machine: setup deb ## install the package on a Debian with systemd, dockerd and ufw, in QEMU
	@test/tools/setup/packages machine
	test/system/machine/image
	SHOAL_REQUIRE=machine go test -tags lab -count=1 -v -timeout 60m ./test/system/machine

stacks: setup build ## WordPress and Prometheus on a lab; a database that moves, with its files on NFS
	@test/tools/setup/packages vm
	@test/tools/setup/packages conformance
	test/system/stacks/build
	SHOAL_REQUIRE=stack-images go test -tags lab -count=1 -v -run '^TestStacks$$' ./test/conformance
	go test -tags lab -c -o .cache/conformance.test ./test/conformance
	test/tools/vm/run --count --timeout 1800 --env SHOAL_LAB_PATIENCE=5 --env SHOAL_REQUIRE=stack-images,nfs \
		-- .cache/conformance.test -test.v -test.run '^TestNFS$$'

migration: setup build ## a swarm of three dockerds moves to Shoal under load, and back
	@test/tools/setup/packages vm
	@test/tools/setup/packages migration
	test/system/stacks/build mysql
	SHOAL_REQUIRE=migration go test -tags lab -count=1 -v -timeout 30m -run '^TestMigration$$' ./test/system/migrate
	go test -tags lab -c -o .cache/migrate.test ./test/system/migrate
	test/tools/vm/run --count --timeout 2400 --env SHOAL_LAB_PATIENCE=5 --env SHOAL_REQUIRE=migration,ipvs \
		-- .cache/migrate.test -test.v -test.run '^TestRoutingMesh$$'

bench: setup build ## compare direct, raw balancer, HAProxy, Swarm's path and Shoal: .cache/bench
	@test/tools/setup/packages bench
	bin/mesh $(BENCH)

bench-vm: setup build ## the same, with fewer rounds, under a kernel that has IPVS
	@test/tools/setup/packages vm
	@test/tools/setup/packages bench
	@mkdir -p .cache/bench
	test/tools/vm/run --count --timeout 1500 --rw .cache/bench -- bin/mesh -title vm -rounds 6 -slice 50ms -services 1000 -patience 5m $(BENCH)
