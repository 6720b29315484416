name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  release:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the version counts the commits
          persist-credentials: false
      # A release uses no cache, so that no earlier run can affect its programs.
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", check-latest: true, cache: false}
      - run: make audit release
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes bin/release/*
        env:
          GH_TOKEN: ${{ github.token }}
