# Publishes the portable packages and tarballs of both programs for a tag such as v0.4.0.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    uses: ./.github/workflows/ci.yml

  deny:
    uses: ./.github/workflows/deny.yml

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: sudo --preserve-env=RUSTUP_HOME,QUORATE_BOOK_SOURCE env "PATH=$PATH" packaging/release build "$GITHUB_REF_NAME" "$RUNNER_TEMP/files"
        env:
          # `quorate-book new` writes this into its workflow.
          QUORATE_BOOK_SOURCE: ${{ github.server_url }}/${{ github.repository }}#${{ github.sha }}
      - uses: actions/upload-artifact@v7
        with:
          name: files-${{ matrix.runner }}
          path: ${{ runner.temp }}/files
          if-no-files-found: error

  publish:
    needs: [check, deny, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: files-*
          merge-multiple: true
          path: ${{ runner.temp }}/files
      - run: packaging/release publish "$GITHUB_REF_NAME" "$RUNNER_TEMP/files"
        env:
          GH_TOKEN: ${{ github.token }}
