name: Test

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/debian.yml
    with: {target: ci}

  govulncheck:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", check-latest: true, cache: false}
      - run: make govulncheck

  # The short tests of `make test`, on real Windows and macOS.
  # These runners are free only for a public repository.
  systems:
    if: ${{ !github.event.repository.private }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - os: windows-latest
          # GitHub's Macs deny programs the local network: https://github.com/actions/runner-images/issues/10924.
          - os: macos-latest
            skip: ^TestMDNSFindsANeighbour$
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", check-latest: true}
      # Some tests need a second loopback address, and CI may not skip them.
      - if: runner.os == 'macOS'
        run: sudo ifconfig lo0 alias 127.0.0.2 up
      - run: go test -short -count=1 -timeout 30m -skip "$SKIP" ./cmd/... ./internal/...
        shell: bash
        env:
          CGO_ENABLED: "0"
          SKIP: ${{ matrix.skip }}
