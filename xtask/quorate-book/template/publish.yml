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
      BOOK: "BOOK_DIRECTORY"
    steps:
      - uses: actions/checkout@v7
      - uses: OWNER/quorate@COMMIT
        with:
          book: ${{ env.BOOK }}
          # If a page has `systemd = true`, add --allow-systemd. For `net_admin = true`, add --allow-net-admin.
          arguments: --junit ${{ runner.temp }}/book.xml
          update: ${{ inputs.update || false }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: results
          path: ${{ runner.temp }}/book.xml
      - name: Build
        if: env.PUBLISHES == 'true'
        run: quorate-book --book "$BOOK" build --require-provenance --out "$RUNNER_TEMP/site"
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
