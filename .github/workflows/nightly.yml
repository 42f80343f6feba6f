# Runs all tests, faults and benchmarks every night.
name: Nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: swift:6.3.1-bookworm
      # The tests create namespaces and mounts, and need a process 1 that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
      - run: ./gaia test --long
        env:
          GAIA_OPTIMIZE_SIMULATION: '1'
          GAIA_SIMULATION_WORLDS: '50000'
