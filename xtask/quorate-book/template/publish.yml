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
      VERSION: VERSION_OF_QUORATE
      UPDATE: ${{ github.event_name == 'schedule' && '--update' || '' }}
    steps:
      - uses: actions/checkout@v7
      - id: program
        uses: actions/cache@v5
        with:
          path: ~/.cargo/bin/quorate-book
          key: quorate-book-${{ env.VERSION }}-${{ runner.arch }}
      - name: Install
        if: steps.program.outputs.cache-hit != 'true'
        run: cargo install --locked --git ADDRESS_OF_QUORATE --tag "$VERSION" quorate-book
      - name: Prepare
        run: |
          sudo apt-get update
          sudo apt-get install --yes mmdebstrap uidmap debian-archive-keyring
          # Ubuntu forbids the user namespaces in which mmdebstrap builds Debian.
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # The saved images keep the versions of the packages. Only the weekly run starts without them.
      - id: saved
        if: github.event_name != 'schedule'
        uses: actions/cache/restore@v5
        with:
          path: ~/nodes.tar
          key: nodes-${{ env.VERSION }}
          restore-keys: nodes-${{ env.VERSION }}-
      - name: Load the images
        if: steps.saved.outputs.cache-matched-key
        run: docker load --input ~/nodes.tar
      # If a chapter has `systemd = true`, add --allow-systemd. For `net_admin = true`, add --allow-net-admin.
      - name: Check
        run: quorate-book --book "$BOOK" check --keep-going --junit "$RUNNER_TEMP/book.xml" ${UPDATE:+"$UPDATE"}
      - id: images
        name: Save the images
        run: |
          ids=$(docker images --quiet localhost/quorate-book | sort)
          [ -n "$ids" ] || exit 0
          docker save --output ~/nodes.tar localhost/quorate-book
          echo "key=nodes-$VERSION-$(sha256sum <<<"$ids" | cut -c -16)" >>"$GITHUB_OUTPUT"
      - uses: actions/cache/save@v5
        if: steps.images.outputs.key && steps.images.outputs.key != steps.saved.outputs.cache-matched-key
        with:
          path: ~/nodes.tar
          key: ${{ steps.images.outputs.key }}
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
