name: quorate-book
description: Runs the commands of your documentation on Debian nodes, and compares their output. It needs a runner with Ubuntu

inputs:
  arguments:
    description: The pages and flags for `quorate-book check`, separated by spaces
    required: false
  book:
    description: The directory of the book, if `arguments` names no pages
    required: false
  update:
    description: With "true", installs today's packages, and keeps them for later runs if the check passes
    default: ${{ github.event_name == 'schedule' }}

runs:
  using: composite
  steps:
    - id: source
      name: Prepare
      shell: bash
      run: |
        sudo apt-get update
        sudo apt-get install --yes mmdebstrap uidmap debian-archive-keyring
        # Ubuntu forbids the user namespaces in which mmdebstrap builds Debian. Older kernels lack this key.
        sudo sysctl --ignore kernel.apparmor_restrict_unprivileged_userns=0
        # An action comes without `.git`, so its files name the version.
        cd "$GITHUB_ACTION_PATH"
        version=$(find Cargo.toml Cargo.lock crates xtask -type f -print0 | sort -z | xargs -0 sha256sum | sha256sum | cut -c -16)
        echo "version=$version-$RUNNER_ARCH" >>"$GITHUB_OUTPUT"
    - id: program
      uses: actions/cache/restore@v5
      with:
        path: ~/.cargo/bin/quorate-book
        key: quorate-book-${{ steps.source.outputs.version }}
    - name: Install
      if: steps.program.outputs.cache-hit != 'true'
      shell: bash
      # In the workspace, the project's own `rust-toolchain.toml` would choose the compiler.
      run: cd "$GITHUB_ACTION_PATH" && cargo install --locked --force --path xtask/quorate-book
    - uses: actions/cache/save@v5
      if: steps.program.outputs.cache-hit != 'true'
      with:
        path: ~/.cargo/bin/quorate-book
        key: ${{ steps.program.outputs.cache-primary-key }}
    # The saved images keep the versions of the packages. An update fetches them too, because GitHub drops a cache after seven days
    # without use.
    - id: saved
      uses: actions/cache/restore@v5
      with:
        path: ~/nodes.tar
        key: nodes-${{ steps.source.outputs.version }}
        restore-keys: nodes-${{ steps.source.outputs.version }}-
    - name: Load the images
      if: steps.saved.outputs.cache-matched-key && inputs.update != 'true'
      shell: bash
      run: docker load --input ~/nodes.tar
    - name: Check
      shell: bash
      env:
        ARGUMENTS: ${{ inputs.arguments }}
        BOOK: ${{ inputs.book }}
        UPDATE: ${{ inputs.update == 'true' && '--update' || '' }}
      run: quorate-book ${BOOK:+--book "$BOOK"} check --keep-going $UPDATE $ARGUMENTS
    - id: images
      name: Save the images
      # Today's packages are kept only if the check passes with them.
      if: success() || (failure() && inputs.update != 'true')
      shell: bash
      env:
        VERSION: ${{ steps.source.outputs.version }}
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
