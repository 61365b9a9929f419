# Publishes the same files that the Install workflow has built and tested.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  TAG: ${{ github.ref_name }}

jobs:
  tag:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: make check-tag

  test:
    needs: tag
    uses: ./.github/workflows/test.yml

  test-all:
    needs: tag
    uses: ./.github/workflows/nightly.yml

  install:
    needs: tag
    uses: ./.github/workflows/install.yml

  publish:
    needs: [test, test-all, install]
    permissions:
      contents: write
      packages: write
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v7
        with: {name: dist, path: dist}
      - run: |
          echo "$GH_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          make publish
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          IMAGE: ghcr.io/${{ github.repository }}
