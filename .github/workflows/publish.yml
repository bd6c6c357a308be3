# Runs the commands of the book for each change, and publishes the default branch on GitHub Pages.
# In the settings of the repository, set Pages > Source to "GitHub Actions".
name: book

on:
  push:
  pull_request:
  workflow_dispatch:
  workflow_call:
    inputs:
      update:
        description: Install today's packages
        type: boolean

permissions:
  contents: read

jobs:
  check:
    # Other branches are checked in their pull requests.
    if: github.event_name != 'push' || github.ref == format('refs/heads/{0}', github.event.repository.default_branch)
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    outputs:
      publishes: ${{ env.PUBLISHES }}
    env:
      # A schedule always runs on the default branch.
      PUBLISHES: ${{ github.event_name == 'schedule' || github.ref == format('refs/heads/{0}', github.event.repository.default_branch) }}
      # The tests check the book with this etcd and busybox too. Ubuntu has other builds.
      XTASK_PROGRAMS_FROM: bookworm
      CARGO_INCREMENTAL: "0"
      UPDATE: ${{ inputs.update && '--update' || '' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - name: Install
        run: sudo apt-get install --yes age nftables iproute2
      - name: Check
        run: cargo xtask book check --keep-going --junit "$RUNNER_TEMP/book.xml" ${UPDATE:+"$UPDATE"}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: results
          path: ${{ runner.temp }}/book.xml
      - name: Build
        if: env.PUBLISHES == 'true'
        run: cargo xtask book build --require-provenance --out "$RUNNER_TEMP/site"
      - name: Check the manual for authors
        uses: ./
        with:
          book: book/authors
          update: ${{ inputs.update || false }}
      - name: Build the manual for authors
        if: env.PUBLISHES == 'true'
        run: quorate-book --book book/authors build --require-provenance --out "$RUNNER_TEMP/site/authors"
      - uses: actions/upload-pages-artifact@v5
        if: env.PUBLISHES == 'true'
        with:
          path: ${{ runner.temp }}/site

  publish:
    needs: check
    if: needs.check.outputs.publishes == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    concurrency: pages
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v5
