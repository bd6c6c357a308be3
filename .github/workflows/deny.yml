# Checks the dependencies against deny.toml: advisories, licences, duplicate versions and sources.
name: deny

on:
  push:
    branches: ["**"]
  pull_request:
    paths: ["**/Cargo.toml", Cargo.lock, deny.toml, .github/workflows/deny.yml]
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  deny:
    # Other branches are checked in their pull requests.
    if: github.event_name != 'push' || github.ref_type == 'tag' || github.ref == format('refs/heads/{0}', github.event.repository.default_branch)
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny
      - run: rustup toolchain install stable --profile minimal --no-self-update
      - run: cargo +stable deny --locked --workspace check
