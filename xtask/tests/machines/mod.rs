//! Tests the toolkit on other machines than ours: with other programs, other layouts, and no apt.
//!
//! Only `cargo xtask test --long` runs the module `long`.

mod long;
mod support;

use support::{Machine, Registry};

#[tokio::test]
#[ignore = "needs a container engine"]
async fn engine_node_runs_with_busybox_and_etcd_of_debian_13() {
    let etcd = lab::image::etcd_of_release("trixie").await.unwrap();
    let machine = Machine::new("trixie");
    std::os::unix::fs::symlink(etcd.parent().unwrap(), machine.path("bin")).unwrap();
    machine.sh("xtask cluster up --nodes 1 --wait 2m --busybox bin/busybox --etcd bin/etcd");
    let commands = machine.sh("xtask cluster exec h1 -- ls /bin | sort");
    assert_eq!(commands, machine.sh("{ echo busybox; bin/busybox --list; } | sort -u"));
    let status = machine.sh("xtask cluster exec h1 -- quorate cluster status");
    assert!(status.contains("(voter, etcd 3.5."), "{status}");
}

/// The stand-in for the agent has its loader in an unusual place. Only that loader knows the folder
/// of a library, from which the program needs a version of glibc that Debian lacks.
#[test]
#[ignore = "needs a container engine"]
fn engine_program_of_another_linux_starts_in_all_nodes() {
    let machine = Machine::new("layout");
    machine.sh(r#"mkdir loader libraries
        cp "$(ldd /bin/sh | grep -o '/[^ ]*/ld-[^ ]*' | head -n 1)" loader/ld.so.9
        echo 'GLIBC_2.99 { answer; };' >versions
        echo 'int answer() { return 42; }' |
            cc -x c - -shared -Wl,--version-script=versions -o libraries/libnew.so
        echo 'int answer(), printf(const char *, ...); int main() { printf("%d", answer()); }' |
            cc -x c - -Llibraries -lnew "-Wl,--dynamic-linker=$PWD/loader/ld.so.9" -o agent"#);
    for system in ["", "--os debian"] {
        let output = machine.sh(&format!(
            "export LD_LIBRARY_PATH=$PWD/libraries
            xtask cluster -q up --recreate --wait 2m --nodes 1 --no-agents --agent agent {system}
            xtask cluster exec h1 -- quorate"
        ));
        assert_eq!(output, "42\n", "{system}");
    }
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_machine_without_apt_gets_programs_from_a_registry() {
    let machine = Machine::new("pull");
    let Some(registry) = Registry::with_debian(&machine) else { return };
    let image = &registry.image;
    let output = machine.without_tools(&format!(
        "xtask cluster up --nodes 1 --wait 2m --debian-image {image}
        xtask cluster exec h1 -- quorate cluster status"
    ));
    assert!(output.contains(&format!("\npull      {image}\n")), "{output}");
    assert!(output.contains("(voter, etcd 3.5."), "{output}");
    assert_eq!(machine.sh(&format!("docker ps --all --quiet --filter ancestor={image}")), "");
}
