# Checks the dependencies against deny.toml: advisories, licences, duplicate versions and sources.
# It also runs every day, because an advisory can appear without a commit.
name: deny

on:
  push:
    branches: [main]
  pull_request:
    paths: ["**/Cargo.toml", Cargo.lock, deny.toml, .github/workflows/deny.yml]
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  deny:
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
