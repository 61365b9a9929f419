# Builds the packages, installs them beside a real Ollama, runs selftest, and uninstalls them.
name: Install

on:
  push:
    branches: [main]
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

env:
  DISPOSABLE: "1"
  MODEL: smollm2:135m

jobs:
  package:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", check-latest: true, cache: false}
      - run: make package lint-systems reproducible
      - uses: actions/upload-artifact@v6
        with: {name: dist, path: dist, if-no-files-found: error, retention-days: 7}

  service:
    needs: package
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v7
        with: {name: dist, path: dist}
      # This is the script of `make smoke`. Git Bash has no make.
      - run: tools/release/with-ollama.sh "$MODEL" tools/release/smoke.sh dist "$MODEL"
        shell: bash

  docker:
    needs: package
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v7
        with: {name: dist, path: dist}
      - run: make smoke-docker
