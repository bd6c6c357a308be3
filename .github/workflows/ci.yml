# Runs all checks that must pass before a change is merged.
name: ci

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    # Other branches are checked in their pull requests.
    if: github.event_name != 'push' || github.ref_type == 'tag' || github.ref == format('refs/heads/{0}', github.event.repository.default_branch)
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: sudo --preserve-env=RUSTUP_HOME env "PATH=$PATH" .ci/run

  # A newcomer has the newest Rust, is not root, and tries cargo's own commands first.
  stable:
    if: github.event_name != 'push' || github.ref_type == 'tag' || github.ref == format('refs/heads/{0}', github.event.repository.default_branch)
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
        with:
          rust: stable
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      - name: Test without etcd and without a container engine
        run: |
          cargo test --locked --workspace
          cargo nextest run --locked --workspace
        env:
          DOCKER_HOST: unix:///nowhere
      # The tests that need root are skipped here, but those in containers must not be.
      - run: docker version
      - run: cargo xtask test
