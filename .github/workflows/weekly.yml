# Runs each part of the long tests on a machine of its own. `cargo xtask test --help` describes the parts.
# The other jobs check what can break without a commit, or what no test builds.
name: weekly

on:
  schedule:
    - cron: "43 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        part: [release, variants, speed, etcd, books, machines, portable, chaos, docker, podman, arm64]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: sudo --preserve-env=RUSTUP_HOME,XTASK_SEED_OFFSET,PROPTEST_RNG_SEED env "PATH=$PATH" .ci/run --part ${{ matrix.part }}
        env:
          # Each run has 100,000 seeds of its own. A second attempt of a run repeats them.
          XTASK_SEED_OFFSET: ${{ github.run_number }}00000
          PROPTEST_RNG_SEED: ${{ github.run_number }}00000

  newest-etcd:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - name: Download etcd
        shell: bash
        # GitHub's "latest" release can be a patch of an older version.
        run: |
          tag=$(gh release list --exclude-drafts --exclude-pre-releases --json tagName --jq '.[].tagName' | sort --version-sort | tail -n 1)
          cd "$RUNNER_TEMP"
          gh release download "$tag" --pattern "etcd-$tag-linux-amd64.tar.gz" --pattern SHA256SUMS
          sha256sum --check --ignore-missing SHA256SUMS
          tar --extract --file "etcd-$tag-linux-amd64.tar.gz"
          echo "QUORATE_ETCD=$PWD/etcd-$tag-linux-amd64/etcd" >>"$GITHUB_ENV"
        env:
          GH_REPO: etcd-io/etcd
          GH_TOKEN: ${{ github.token }}
      - run: sudo apt-get install --yes age strace
      - name: Test the clusters
        run: |
          status=0
          for group in cluster_commands deploy etcd exchange life; do
            sudo --preserve-env=CI,RUSTUP_HOME,QUORATE_ETCD env "PATH=$PATH" cargo xtask test --filter "$group" || status=1
          done
          exit "$status"

  bundled-etcd:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: packaging/etcd check
      - run: packaging/etcd fetch amd64 "$RUNNER_TEMP/etcd" && "$RUNNER_TEMP/etcd/etcd" --version

  dockerfile:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: docker build --pull --file compose/Dockerfile --tag localhost/quorate-node:latest .
      - run: docker run --rm localhost/quorate-node:latest busybox sh -ec 'quorate --version; etcd --version'

  doc:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: cargo doc --locked --workspace --no-deps
        env:
          RUSTDOCFLAGS: --deny warnings
