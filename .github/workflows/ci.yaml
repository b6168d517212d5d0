# This workflow passes actionlint, but has not run yet. All steps of CI are in .ci/run.
name: ci
on:
  push:
    branches: [main]
  pull_request:
  # These two run the full tier.
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  # This job reports most faults within minutes.
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: actions/setup-go@v6  # make lint generates and vets the Go stubs
        with:
          go-version-file: go/go.mod
          cache-dependency-path: go/go.sum
      - run: make lint
      - run: make test
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The test node needs root on Debian, namespaces and cgroups. buildah cannot keep its layers on an overlay.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --volume /var/lib/containers
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # the tests of compatibility read the last release
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - name: Install a Python that starts CI, and one newer than 3.11
        run: |
          apt-get update -qq
          apt-get install -y -qq python3
          micromamba create -qy --prefix /opt/python --override-channels --channel conda-forge python=3.13
          ln -s /opt/python/bin/python3.13 /usr/local/bin
      - run: git config --global --add safe.directory "$PWD"
      - if: github.event_name == 'push' || github.event_name == 'pull_request'
        run: .ci/run
        timeout-minutes: 90
      - if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: .ci/run packages test-all
