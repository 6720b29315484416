name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests require Debian 12 and root. containerd cannot create its snapshots on the container's own overlayfs.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --cgroupns host
      volumes: [/run, /tmp, /var/tmp, /var/lib/containerd, "/lib/modules:/host-modules:ro"]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
          persist-credentials: false
      - uses: actions/setup-node@v6
        with: {node-version: 26}
      - run: git config --global --add safe.directory "$PWD"
      # modprobe needs the modules of the running kernel. /lib/modules itself must be writable, because the tests
      # install Debian's kernel for their virtual machines.
      - run: mkdir -p /lib/modules && ln -s "/host-modules/$(uname -r)" /lib/modules/
      - id: go
        run: echo "version=$(go env GOVERSION)" >>"$GITHUB_OUTPUT"
      # The key changes only with what is slow to build: dependencies, releases and images.
      - uses: actions/cache@v4
        with:
          path: |
            /go/pkg/mod
            ~/.cache/go-build
            ~/.cache/golangci-lint
            ~/.cache/shoal
          key: >-
            shard-${{ matrix.shard }}-${{ steps.go.outputs.version }}-${{ hashFiles('**/go.sum',
            'test/framework/labtest/releases.go', 'test/framework/servers/*.sh', 'test/system/stacks/build',
            'test/tools/setup/packages') }}
          restore-keys: shard-${{ matrix.shard }}-${{ steps.go.outputs.version }}-
      - run: .ci/run ${{ matrix.shard }}
