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
      # The repository of quorate-book, and the commit to install.
      SOURCE: "ADDRESS_OF_QUORATE"
      VERSION: "COMMIT_OF_QUORATE"
      UPDATE: ${{ inputs.update && '--update' || '' }}
    steps:
      - uses: actions/checkout@v7
      - id: program
        uses: actions/cache/restore@v5
        with:
          path: ~/.cargo/bin/quorate-book
          key: quorate-book-${{ env.VERSION }}-${{ runner.arch }}
      - name: Install
        if: steps.program.outputs.cache-hit != 'true'
        run: cargo install --locked --git "$SOURCE" --rev "$VERSION" quorate-book
      - uses: actions/cache/save@v5
        if: steps.program.outputs.cache-hit != 'true'
        with:
          path: ~/.cargo/bin/quorate-book
          key: ${{ steps.program.outputs.cache-primary-key }}
      - name: Prepare
        run: |
          sudo apt-get update
          sudo apt-get install --yes mmdebstrap uidmap debian-archive-keyring
          # Ubuntu forbids the user namespaces in which mmdebstrap builds Debian.
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # The saved images keep the versions of the packages. Only the weekly run starts without them.
      - id: saved
        if: ${{ !inputs.update }}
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
        # Today's packages are kept only if the book passes with them.
        if: success() || (failure() && !inputs.update)
        run: |
          ids=$(docker images --quiet localhost/quorate-book | sort)
          [ -n "$ids" ] || exit 0
          docker save --output ~/nodes.tar localhost/quorate-book
          echo "key=nodes-$VERSION-$(sha256sum <<<"$ids" | cut -c -16)" >>"$GITHUB_OUTPUT"
      - uses: actions/cache/save@v5
        if: ${{ !cancelled() && steps.images.outputs.key && steps.images.outputs.key != steps.saved.outputs.cache-matched-key }}
        with:
          path: ~/nodes.tar
          key: ${{ steps.images.outputs.key }}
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
