name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    # Debian 12 has the versions of the servers that docs/compatibility.md names. The tests kill processes, so the
    # container needs an init that collects orphans.
    container:
      image: rust:1.95-bookworm
      options: --init --shm-size=1g
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          # `./x compat` builds the releases from the history.
          fetch-depth: 0
          persist-credentials: false
      # Debian's Go is too old for `./x interop`.
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      # It installs the API server for `./x test --stores kubernetes`.
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - if: github.event_name == 'push' || github.event_name == 'pull_request'
        run: .ci/run
        timeout-minutes: 90
      - if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: ./x test --full
      - if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: ./x packages
