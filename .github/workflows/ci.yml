name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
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
      image: rust:1.100-bookworm
      options: --init --shm-size=1g
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          # `./x compat` builds the releases from the history.
          fetch-depth: 0
          persist-credentials: false
      # Debian's packages of these languages are too old for `./x interop`.
      - uses: jdx/mise-action@v3
        with:
          cache: false
          tool_versions: |
            go 1.27
            java temurin-25
            maven 3.10
            node 26
            python 3.15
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

  dist:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    # Programs that are built with a newer glibc may not start on Debian 12.
    container: rust:1.100-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: ./x dist
      - name: Check that the tag names the version, and that the programs start
        run: |
          name=hasp-${GITHUB_REF_NAME#v}-$(rustc --print host-tuple)
          tar --extract --file "target/dist/$name.tar.gz"
          "$name/hasp" --version
          "$name/lock-bench" list
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
          if-no-files-found: error

  # Only this job may write, and it runs no code of the repository or its dependencies.
  release:
    needs: [test, dist]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - name: Attach the archive to the tag
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum --check hasp-*.sha256
          if gh release view "$GITHUB_REF_NAME" >/dev/null; then
            gh release upload "$GITHUB_REF_NAME" hasp-* --clobber
          else
            gh release create "$GITHUB_REF_NAME" hasp-* --verify-tag \
              --notes "See [the changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
          fi
