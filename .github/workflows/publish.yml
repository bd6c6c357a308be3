# Runs the commands of the book for each change, and publishes the main branch on GitHub Pages.
# In the settings of the repository, set Pages > Source to "GitHub Actions".
name: book

on:
  push:
    branches: [main]
  pull_request:
  # The weekly run shows whether the book still fits today's packages.
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      # The tests check the book with this etcd and busybox too. Ubuntu has other builds.
      XTASK_PROGRAMS_FROM: bookworm
      CARGO_INCREMENTAL: "0"
      UPDATE: ${{ github.event_name == 'schedule' && '--update' || '' }}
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
        if: github.ref == 'refs/heads/main'
        run: cargo xtask book build --require-provenance --out "$RUNNER_TEMP/site"
      - name: Check the manual for authors
        run: cargo xtask book --book book/authors check --keep-going ${UPDATE:+"$UPDATE"}
      - name: Build the manual for authors
        if: github.ref == 'refs/heads/main'
        run: cargo xtask book --book book/authors build --require-provenance --out "$RUNNER_TEMP/site/authors"
      - uses: actions/upload-pages-artifact@v5
        if: github.ref == 'refs/heads/main'
        with:
          path: ${{ runner.temp }}/site

  publish:
    needs: check
    if: github.ref == 'refs/heads/main'
    runs-on: ubuntu-24.04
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
