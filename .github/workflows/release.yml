# Builds and tests the packages, the images and the Python wheel. It keeps them as artifacts of the run, and publishes nothing.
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
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
      - run: ./gaia package --test
      - name: Check that the tag names the version
        if: github.ref_type == 'tag'
        run: test "$GITHUB_REF_NAME" = "v$(.build/release/gaia --version)"
      - run: ./gaia test --long
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.arch }}
          path: .build/packages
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
      - uses: actions/setup-python@v5
        with:
          python-version: '3.11'
      - run: pip install pika==1.4.4 pydantic urllib3
      - run: docker build -f docker/Dockerfile -t gaia-fleet .
      - run: docker build -f docker/Dockerfile --target browser -t gaia-fleet-browser .
      - run: docker/test
      - run: docker save gaia-fleet gaia-fleet-browser | gzip >images.tar.gz
      - uses: actions/upload-artifact@v4
        with:
          name: images-${{ matrix.arch }}
          path: images.tar.gz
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
      - uses: actions/setup-python@v5
        with:
          python-version: '3.11'
      - run: pip install build
      - run: python -m build --outdir dist clients/python
      - name: Install the wheel in a new environment
        run: |
          python -m venv "$RUNNER_TEMP/wheel"
          "$RUNNER_TEMP/wheel/bin/pip" install dist/*.whl
          "$RUNNER_TEMP/wheel/bin/gaia-fleet" --help
      - uses: actions/upload-artifact@v4
        if: matrix.arch == 'amd64'
        with:
          name: python
          path: dist
          if-no-files-found: error
