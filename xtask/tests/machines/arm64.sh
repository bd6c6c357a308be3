# shellcheck shell=sh disable=SC2016
# Cross-builds all programs for arm64. Under QEMU, the toolkit packs the agent, and three agents from that package form a cluster.
# Needs root, Linux 6.7 or later, an empty directory, and the variable CLONE.
set -eu
triple=aarch64-unknown-linux-gnu

# rustup's toolchain may lack the target, but Debian has a standard library for it.
make_tree() {
    "$CLONE/.ci/debian-tree" trixie root --variant=apt --architectures=amd64,arm64 \
        --setup-hook='sed -n "s/ trixie / trixie-backports /p" "$1/etc/apt/sources.list" >"$1/etc/apt/sources.list.d/backports.list"' \
        --setup-hook='printf "Package: src:rustc:any\nPin: release n=trixie-backports\nPin-Priority: 900\n" >"$1/etc/apt/preferences"' \
        --include=cargo,rustc,libstd-rust-dev:arm64,gcc-aarch64-linux-gnu,libc6-dev-arm64-cross,qemu-user,iproute2,mount,git
    mkdir -p root/source root/root/.cargo/registry
}

# Runs the function $1 of this script in the tree. The other arguments are flags of unshare.
in_tree() {
    step=$1
    shift
    unshare --map-root-user --mount --pid --kill-child "$@" sh -ec '
        mount -t proc proc root/proc
        mount -t binfmt_misc binfmt_misc root/proc/sys/fs/binfmt_misc
        mount --rbind /dev root/dev
        mount --bind -o ro "$CLONE" root/source
        mount --bind "${CARGO_HOME:-$HOME/.cargo}/registry" root/root/.cargo/registry
        exec chroot root env -i HOME=/root PATH=/usr/sbin:/usr/bin DEBIAN_MIRROR="${DEBIAN_MIRROR-}" \
            sh /source/xtask/tests/machines/arm64.sh "$0"' "$step"
}

# Debian's Rust can be one release behind. It then gets the features that we use from the next one.
build() {
    cd /source
    export CARGO_INCREMENTAL=0 RUSTC_BOOTSTRAP=1 RUSTC_WORKSPACE_WRAPPER=/with-features
    printf '#!/bin/sh\nexec "$@" "-Zcrate-attr=feature(never_type, trim_prefix_suffix)" --cap-lints allow\n' >/with-features
    chmod +x /with-features
    cargo build --frozen --ignore-rust-version --workspace --bins --target-dir /target --target $triple \
        --config "target.$triple.linker='aarch64-linux-gnu-gcc'"
}

# The kernel starts QEMU only for the programs in the namespaces of `in_tree`.
emulate() { cat /usr/share/qemu/binfmt.d/qemu-aarch64.conf >/proc/sys/fs/binfmt_misc/register; }

# The toolkit downloads the package's etcd for the architecture of apt.
pack() {
    emulate
    echo 'APT::Architecture "arm64";' >/etc/apt/apt.conf.d/arm64
    built=/target/$triple/debug
    aarch64-linux-gnu-strip -o /agent $built/quorate
    $built/quorate-book --version
    GZIP=-1 CARGO_TARGET_DIR=/target $built/xtask package --agent /agent --out /packages
}

# Repeats a shell command until it succeeds.
await() {
    end=$(($(date +%s) + 900))
    until sh -c "$1" >answer 2>&1; do
        [ "$(date +%s)" -lt "$end" ] || { echo "waited in vain for: $1"; tail -n 30 answer h?.log; exit 1; }
        sleep 2
    done
}

# Starts the agent with the number $1. The other arguments are its flags.
start_agent() {
    number=$1
    shift
    quorate run --hostname "h$number" --prefix "h$number" --ideal-cluster-size 3 \
        --client-urls "https://127.0.0.$number:2379" --server-urls "https://127.0.0.$number:2380" "$@" \
        yaml site.yaml >"h$number.log" 2>&1 &
}

run() {
    emulate
    ip link set lo up
    cd "$(mktemp -d)"
    dpkg --install /packages/quorate_*_arm64.deb
    cp /usr/lib/quorate/bundled/* /usr/lib/quorate/

    cat >site.yaml <<SITE
language: 3
graph: site
resources:
  file:
  - {name: "$PWD/on-{{ me.host }}/", state: exists}
  - {name: "/from/{{ me.host }}", content: "{{ me.facts.arch }}\\n", export: true, hidden: true}
collect:
- {rule: all, kind: file, into: "$PWD/on-{{ me.host }}/"}
SITE
    start_agent 1
    await 'umask 077; quorate cluster token --prefix h1 --uses 2 >token'
    start_agent 2 --seeds https://127.0.0.1:2379 --token-file token
    start_agent 3 --seeds https://127.0.0.1:2379 --token-file token
    await 'quorate cluster status --prefix h3 | grep "3 of 3 up"'
    await '[ "$(cat on-h?/h? | grep -c aarch64)" = 9 ]'
    rm on-h3/h1
    await 'grep aarch64 on-h3/h1'
    echo "three agents for arm64 exchange and repair files"
}

if [ $# -gt 0 ]; then
    "$@"
    exit
fi
(cd "$CLONE" && cargo fetch --locked --target $triple)
make_tree
in_tree build --net
in_tree pack
in_tree run --net
