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
    env:
      BOOK: "BOOK_DIRECTORY"
      UPDATE: ${{ github.event_name == 'schedule' && '--update' || '' }}
    steps:
      - uses: actions/checkout@v7
      - name: Install
        run: |
          sudo apt-get update
          sudo apt-get install --yes mmdebstrap uidmap debian-archive-keyring
          # Ubuntu forbids the user namespaces in which mmdebstrap builds Debian.
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
          cargo install --locked --git ADDRESS_OF_QUORATE quorate-book
      # If a chapter has `systemd = true`, add --allow-systemd. For `net_admin = true`, add --allow-net-admin.
      - name: Check
        run: quorate-book --book "$BOOK" check --keep-going --junit "$RUNNER_TEMP/book.xml" ${UPDATE:+"$UPDATE"}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: results
          path: ${{ runner.temp }}/book.xml
      - name: Build
        if: github.ref == 'refs/heads/main'
        run: quorate-book --book "$BOOK" build --require-provenance --out "$RUNNER_TEMP/site"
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
