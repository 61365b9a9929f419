# Runs every test. A push runs only a part of the slower tiers.
name: Nightly

on:
  schedule:
    - cron: "41 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  test-all:
    uses: ./.github/workflows/debian.yml
    with: {target: test-all}
