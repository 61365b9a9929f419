# Finds what breaks without a commit: a new Ollama, a new operating system, or a new vulnerability. It also runs what is too slow for each night.
name: Weekly

on:
  schedule:
    - cron: "23 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  newest-ollama:
    uses: ./.github/workflows/debian.yml
    with: {target: newest-ollama}

  # The official binary comes with Ollama's own build of llama.cpp.
  official-ollama:
    uses: ./.github/workflows/debian.yml
    with: {target: compatibility}

  race-commands:
    uses: ./.github/workflows/debian.yml
    with: {target: race-commands}

  install:
    uses: ./.github/workflows/install.yml

  govulncheck:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", check-latest: true, cache: false}
      - run: make govulncheck
