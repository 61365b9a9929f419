# Runs a make target in Debian. The tests unpack Debian's packages, and need root for network namespaces and systemd.
name: Debian

on:
  workflow_call:
    inputs:
      target: {type: string, required: true}

permissions:
  contents: read

jobs:
  make:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: golang:1.27-trixie
      options: --privileged --init
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends iproute2 python3-venv shellcheck zstd
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0 # the upgrade tests build earlier releases
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v6
        with: {node-version: 26}
      - uses: actions/cache@v4
        with:
          path: |
            /go/pkg/mod
            ~/.cache/go-build
            .cache
          key: ${{ inputs.target }}-${{ hashFiles('**/go.sum', 'tools/*.sh', 'e2e/clients/package-lock.json') }}-${{ github.sha }}
          restore-keys: ${{ inputs.target }}-${{ hashFiles('**/go.sum', 'tools/*.sh', 'e2e/clients/package-lock.json') }}
      - run: make "$TARGET"
        env:
          TARGET: ${{ inputs.target }}
