//! Tests that take minutes, or need the whole machine.

use lab::paths::is_installed;

use crate::bundled_etcd::Mirror;
use crate::machines::support::{Machine, Registry};

#[test]
#[ignore = "needs a container engine"]
fn engine_thirty_nodes_start_and_stay_healthy_while_asked() {
    let machine = Machine::new("thirty");
    // The README's command runs the debug agent, which is the harder case.
    machine.sh("xtask cluster up --nodes 30 --voters 7 --agent \"${XTASK%/*}/quorate\"");
    for _ in 0..20 {
        machine.sh("xtask cluster status");
    }
}

#[test]
#[ignore = "needs a container engine"]
fn engine_machine_without_apt_runs_debian_nodes_and_books() {
    let machine = Machine::new("no-apt");
    let Some(registry) = Registry::with_debian(&machine) else { return };
    // Builds `quorate-book`.
    machine.sh("xtask book preprocess supports html");
    let output = machine.without_tools(&format!(
        "export QUORATE_DEBIAN_IMAGE={}
        book clean --all
        book new tutorial
        book --book tutorial check
        xtask book --book \"$CLONE/book/sample\" check
        xtask cluster up --os debian --nodes 1 --packages hello
        xtask cluster exec h1 -- 'apt-get install --yes hello && hello'",
        registry.image
    ));
    assert!(output.contains("building the system in a container of 127."), "{output}");
    assert!(output.ends_with("Hello, world!\n"), "{output}");
}

/// The new system is a container with this machine's Rust, engine, network and trusted authorities.
#[test]
#[ignore = "needs a container engine"]
fn engine_readme_works_for_an_ordinary_user_of_debian_13() {
    if !["docker", "mmdebstrap"].into_iter().all(is_installed) {
        return lab::skip::unless_ci("one test needs docker and mmdebstrap");
    }
    let output = Machine::new("readme").sh(r#"
        socket=${DOCKER_HOST:-/var/run/docker.sock}; socket=${socket#unix://}
        authorities=/etc/ssl/certs/ca-certificates.crt
        "$CLONE/.ci/debian-tree" trixie root.tar --variant=minbase \
            --include=gcc,libc6-dev,git,ca-certificates \
            --customize-hook='chroot "$1" useradd --create-home ann'
        image=$(docker import root.tar); trap 'docker rmi "$image"' EXIT
        (cd "$CLONE" && git ls-files -z | tar --create --null --files-from -) |
        docker run --rm --interactive --init --network host --env QUORATE_CLUSTER \
            --user ann --group-add "$(stat -c %g "$socket")" --volume /home/ann \
            --volume "$socket:/var/run/docker.sock" --volume $authorities:$authorities:ro \
            --volume "$(rustc --print sysroot):/rust:ro" --env PATH=/rust/bin:/usr/bin "$image" \
            bash -ec 'mkdir ~/quorate; cd ~/quorate; tar --extract
                time cargo xtask cluster up
                cargo xtask cluster deploy examples/hello/site
                cargo xtask cluster down
                cargo xtask examples run etcd1'"#);
    println!("{output}");
    assert!(output.contains("localhost/quorate-node:") && output.contains("3 of 3 voters"));
}

// tier: part portable
#[test]
#[ignore = "needs a container engine"]
fn engine_portable_package_runs_on_debian_12() {
    let machine = Machine::new("portable");
    let tag = concat!("v", env!("CARGO_PKG_VERSION"));
    // The package is tried in a cluster, so the mirror needs a real etcd.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let etcd = runtime.block_on(lab::image::etcd_of_release("sid")).unwrap();
    let mirror = Mirror::with_programs_of(etcd.parent());
    let url = &mirror.url;
    let output = machine.sh(&format!(
        r#"XTASK_ETCD_REPOSITORY={url} XTASK_GO_PROXY={url} \
            "$CLONE/packaging/release" build {tag} files"#
    ));
    assert!(output.contains("etcd      the official release "), "{output}");
    assert_eq!(output.matches(" or later: Debian 12, ").count(), 2, "{output}");
    assert!(output.ends_with("the package works on: bookworm\n"), "{output}");
    assert_eq!(machine.sh("ls files | grep -cE '\\.(deb|tar\\.gz)$'"), "4\n");
}

#[test]
#[ignore = "needs etcd, needs root, needs QEMU"]
fn guest_with_its_own_kernel_survives_a_power_loss() {
    let has_tools = ["qemu-system-x86_64", "mmdebstrap", "ssh"].into_iter().all(is_installed);
    if !has_tools || !nix::unistd::Uid::effective().is_root() || !cfg!(target_arch = "x86_64") {
        return lab::skip::always("one test needs root, x86-64, QEMU, mmdebstrap and ssh");
    }
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let output = Machine::new("guest").sh(&format!(
        r#"AGENT={:?} ETCD=${{QUORATE_ETCD:-$(command -v etcd)}} PORT={port} \
            sh "$CLONE/xtask/tests/machines/guest.sh""#,
        lab::agent_program().unwrap()
    ));
    assert!(output.ends_with("the deploy is finished after a power loss\n"), "{output}");
}

// tier: part arm64
#[test]
#[ignore = "needs root, needs mmdebstrap"]
fn agents_for_arm64_form_a_cluster() {
    if !is_installed("mmdebstrap")
        || !nix::unistd::Uid::effective().is_root()
        || !cfg!(target_arch = "x86_64")
    {
        return lab::skip::always("one test needs root, x86-64 and mmdebstrap");
    }
    let output = Machine::new("arm64").sh(r#"sh "$CLONE/xtask/tests/machines/arm64.sh""#);
    assert!(output.ends_with("three agents for arm64 exchange and repair files\n"), "{output}");
}

/// The stand-in for the image is a Debian 13 with the same user.
#[test]
#[ignore = "needs a container engine"]
fn engine_setup_of_the_dev_container_provides_all_tools() {
    let output = Machine::new("dev").sh(r#"
        socket=${DOCKER_HOST:-/var/run/docker.sock}; socket=${socket#unix://}
        "$CLONE/.ci/debian-tree" trixie root.tar --variant=minbase --include=sudo \
            --customize-hook='chroot "$1" useradd --create-home vscode' \
            --customize-hook='echo "vscode ALL=NOPASSWD:ALL" >"$1/etc/sudoers.d/vscode"'
        image=$(docker import root.tar); trap 'docker rmi "$image" >&2' EXIT
        docker run --rm --init --network host --workdir "$CLONE" \
            --user vscode --group-add "$(stat -c %g "$socket")" \
            --volume "$socket:/var/run/docker.sock" --volume "$XTASK:/usr/bin/xtask:ro" \
            --volume "$CLONE/.devcontainer:$CLONE/.devcontainer:ro" --volume "$CLONE/target" \
            "$image" sh -ec '.devcontainer/setup >&2; xtask doctor'"#);
    for finding in ["nodes", "debian", "loss", "rate", "etcd", "age"] {
        let is_fine = |line: &str| line.split_whitespace().take(2).eq([finding, "ok"]);
        assert!(output.lines().any(is_fine), "{finding}\n{output}");
    }
    assert!(output.contains("built with mmdebstrap"), "{output}");
}
