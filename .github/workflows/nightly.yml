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
        with:
          # A test compares the files of earlier releases with their first versions.
          fetch-depth: 0
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
      - run: ./gaia test --long
        env:
          GAIA_OPTIMIZE_SIMULATION: '1'
          GAIA_SIMULATION_WORLDS: '50000'

  # A user's client, worker and tests. The fleet's own programs need Linux, so no worker is run against servers here.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - name: Choose the newest Xcode, for Swift 6.2 or later
        run: |
          sudo xcode-select --switch "$(printf '%s\n' /Applications/Xcode_26*.app | sort -V | tail -n 1)"
          swift --version
      - name: Build the test kit without Homebrew's libraries
        run: swift build --target GAIAFleetTesting
      - run: brew install pkgconf rabbitmq-c libpq curl openssl@3
      - run: swift build --package-path docs/examples/greeter
      - run: swift test --package-path docs/examples/greeter
      - name: Check that the worker starts, and asks for its settings
        run: |
          status=0
          docs/examples/greeter/.build/debug/greeter || status=$?
          test "$status" = 78
