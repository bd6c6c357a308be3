name: prepare
description: Lets a runner of GitHub build Debian images, and gives root the runner's Rust

inputs:
  rust:
    description: The toolchain. The default is the oldest one that Cargo.toml allows
    required: false

runs:
  using: composite
  steps:
    - shell: bash
      env:
        RUST: ${{ inputs.rust }}
      run: |
        # A newer clippy has other lints.
        rust=${RUST:-$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)}
        rustup toolchain install "$rust" --profile default --no-self-update
        rustup default "$rust"
        echo "RUSTUP_HOME=$(rustup show home)" >>"$GITHUB_ENV"
        sudo apt-get update
        sudo apt-get install --yes mmdebstrap uidmap debian-archive-keyring
        # Ubuntu forbids the user namespaces in which mmdebstrap builds Debian.
        sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
        # The checkout belongs to the runner's user.
        sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
