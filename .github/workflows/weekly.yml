# Runs each part of the long tests on a machine of its own. `cargo xtask test --help` describes the parts.
name: weekly

on:
  schedule:
    - cron: "43 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        part: [release, variants, speed, etcd, books, machines, portable, chaos, docker, podman, arm64]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: sudo --preserve-env=RUSTUP_HOME env "PATH=$PATH" .ci/run --part ${{ matrix.part }}
