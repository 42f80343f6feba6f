# Runs the steps of `./gaia release` on both architectures. It keeps their files as artifacts of the run, and publishes nothing.
name: Release

on:
  push:
    tags: ['v*']
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  packages:
    strategy:
      fail-fast: false
      matrix:
        arch: [amd64, arm64]
    runs-on: ${{ matrix.arch == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 360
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
      - run: ./gaia release packages tests
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.arch }}
          path: .build/candidate/files
          include-hidden-files: true
          if-no-files-found: error

  images:
    strategy:
      fail-fast: false
      matrix:
        arch: [amd64, arm64]
    runs-on: ${{ matrix.arch == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - run: ./gaia release images
      - uses: actions/upload-artifact@v4
        with:
          name: images-${{ matrix.arch }}
          path: .build/candidate/files
          include-hidden-files: true
          if-no-files-found: error

  # One wheel serves both architectures, but its dependencies must install on each. `./gaia test` tests its code against a fleet.
  wheel:
    strategy:
      fail-fast: false
      matrix:
        arch: [amd64, arm64]
    runs-on: ${{ matrix.arch == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - run: ./gaia release wheel
      - uses: actions/upload-artifact@v4
        if: matrix.arch == 'amd64'
        with:
          name: python
          path: .build/candidate/files
          include-hidden-files: true
          if-no-files-found: error
