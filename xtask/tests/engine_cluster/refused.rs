//! Tests the error message and the exit code when the toolkit rejects a command.

use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

use super::apart::rules;
use super::faults::routes;
use super::{Named, ask, need_engine};

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn an_engine_that_has_ended_is_named_with_its_socket() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("s");
    drop(UnixListener::bind(&socket).unwrap());
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.args(["cluster", "status"]).env("QUORATE_LOCAL", folder.path().join("local"));
    let host = format!("unix://{}", socket.display());
    let output = command.env("DOCKER_HOST", &host).output().unwrap();
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    assert_eq!(
        said(&output),
        format!(
            "error: no container engine answered at {host} (connection refused). Start Docker, or \
             set DOCKER_HOST. Details: cargo xtask doctor\n"
        )
    );
}

#[test]
fn an_engine_that_is_too_old_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("s");
    let listener = UnixListener::bind(&socket).unwrap();
    let body = r#"{"Version":"18.06.0","ApiVersion":"1.38","Os":"linux","Arch":"amd64"}"#;
    // This thread runs until the test process exits.
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut piece = [0; 4096];
            while let Ok(1..) = client.read(&mut piece) {
                let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length:";
                drop(client.write_all(format!("{head} {}\r\n\r\n{body}", body.len()).as_bytes()));
            }
        }
    });
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.args(["cluster", "status"]).env("QUORATE_LOCAL", folder.path().join("local"));
    let output =
        command.env("DOCKER_HOST", format!("unix://{}", socket.display())).output().unwrap();
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    assert_eq!(
        said(&output),
        "error: engine API 1.38 is older than 1.41, the oldest this tool is tested with. Upgrade \
         Docker to 20.10 or later.\n"
    );
}

#[test]
#[ignore = "needs a container engine"]
fn engine_missing_programs_are_named_with_a_solution() {
    need_engine();
    let (_, about) = ask("GET", "/version", &Value::Null).unwrap();
    let arch = about["Arch"].as_str().unwrap().to_owned();
    let folder = tempfile::tempdir().unwrap();
    let proxy = super::wire::Proxy::new();
    let build = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
        for name in
            ["QUORATE_ETCD", "QUORATE_ETCDCTL", "QUORATE_BUSYBOX", lab::image::RELEASE_VARIABLE]
        {
            command.env_remove(name);
        }
        command.env("DOCKER_HOST", proxy.host());
        command.args(["image", "build"]).args(arguments).env("PATH", folder.path());
        command.env("CARGO_TARGET_DIR", folder.path()).output().unwrap()
    };
    let output = build(&["--debian-image", "localhost/none"]);
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    let expected = "\
error: cannot get etcd and busybox
  on this machine: there is no apt-get
  in a container: cannot pull localhost/none: no registry is asked by tests
Check the network, name another image with --debian-image or QUORATE_DEBIAN_IMAGE, or another \
mirror with DEBIAN_MIRROR.
To work without a registry, install etcd and a static busybox (Debian: apt install etcd-server \
etcd-client busybox-static; Fedora: dnf install etcd busybox), or pass --etcd, --etcdctl and \
--busybox
";
    assert_eq!(said(&output), expected);
    let mac = folder.path().join("etcd-mac");
    std::fs::write(&mac, [0xcf, 0xfa, 0xed, 0xfe, 7, 0, 0, 1]).unwrap();
    let output = build(&["--etcd", mac.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    let wanted =
        format!("error: {} is a Mach-O file; the nodes run Linux/{arch}.\n", mac.display());
    assert_eq!(said(&output), wanted);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_foreign_container_with_our_name_is_kept() {
    need_engine();
    let demo = Named::new("other");
    demo.expect(0, &["up", "--no-wait", "--nodes", "1"]);
    let name = format!("quorate-{}-h1", demo.name);
    let (_, seen) = ask("GET", &format!("/containers/{name}/json"), &Value::Null).unwrap();
    demo.expect(0, &["down"]);
    let body = serde_json::json!({"Image": seen["Image"], "Cmd": ["true"]});
    let path = format!("/containers/create?name={name}");
    let (status, made) = ask("POST", &path, &body).unwrap();
    assert_eq!(status, 201, "{made}");
    let text = demo.expect(5, &["up", "--no-wait"]);
    let wanted = format!(
        "error: container {name} exists, but does not belong to this cluster. Remove it, or choose \
         another --name."
    );
    assert_eq!(text.lines().last(), Some(wanted.as_str()));
    assert_eq!(demo.left(), [name]);
    let id = made["Id"].as_str().unwrap();
    assert_eq!(ask("DELETE", &format!("/containers/{id}"), &Value::Null).unwrap().0, 204);
}

/// Removes the images of network tools that are not in `before`. Other tests need all other images.
fn forget_new(before: &[String]) {
    for tag in tags().iter().filter(|tag| tag.contains("quorate-tools:") && !before.contains(tag)) {
        ask("DELETE", &format!("/images/{tag}"), &Value::Null).unwrap();
    }
}

fn tags() -> Vec<String> {
    let (_, images) = ask("GET", "/images/json", &Value::Null).unwrap();
    let images = images.as_array().into_iter().flatten();
    let tags = images.flat_map(|image| image["RepoTags"].as_array().into_iter().flatten());
    tags.filter_map(|tag| tag.as_str().map(str::to_owned)).collect()
}

#[test]
#[ignore = "needs a container engine"]
fn engine_failed_up_shows_the_last_lines_of_a_node() {
    need_engine();
    let demo = Named::new("ends");
    let up = ["up", "--nodes", "1", "--agent", "/bin/false"];
    let text = demo.expect(6, &up);
    let image = text.split_whitespace().find(|word| word.contains("quorate-node:")).unwrap();
    ask("DELETE", &format!("/images/{image}"), &Value::Null).unwrap();
    let last = text.lines().find(|line| line.starts_with("error: ")).unwrap_or(&text);
    let (head, tail) = last.split_once(" s: ").unwrap();
    let seconds = head.strip_prefix("error: not ready after ").unwrap();
    assert!(seconds.parse::<u64>().is_ok(), "{last}");
    assert_eq!(
        tail,
        "h1 exited with 1, 0 of 1 voter. The last log lines of h1 follow. This command removes \
         everything that it created, unless you pass --keep-on-failure."
    );
    assert_eq!(demo.left(), Vec::<String>::new());
}

/// Creates a folder and copies `/bin/{program}` into it under the name `nft`.
fn instead_of_nft(program: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let nft = folder.path().join("nft");
    std::fs::copy(Path::new("/bin").join(program), &nft).unwrap();
    std::fs::set_permissions(&nft, std::fs::Permissions::from_mode(0o755)).unwrap();
    folder
}

#[test]
#[ignore = "needs a container engine"]
fn engine_impossible_faults_change_nothing() {
    need_engine();
    let demo = Named::new("vain");
    demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
    // These two faults build both images with the real tools, so that they do not count as new.
    demo.run(&["delay", "h1", "50ms"]);
    demo.expect(0, &["heal"]);
    demo.expect(0, &["loss", "h1", "50%"]);
    demo.expect(0, &["heal"]);
    let before = (routes(&demo), rules(&demo), tags());
    // Replace `nft` with other programs to simulate failures. `/bin/true` succeeds but does
    // nothing, and `/bin/ls` fails on `nft`'s arguments.
    let loss = &["loss", "h1", "--pct", "30"][..];
    let delay = &["delay", "h1", "--ms", "50", "--to", "h2"][..];
    for (program, fault, wanted) in [
        (
            "true",
            loss,
            "the loss fault on h1 did not have the expected effect (0 of 200 probe \
             packets were lost), so it was removed.",
        ),
        (
            "true",
            delay,
            "delay is not possible here: this kernel has neither netem nor a packet queue. \
             Try partition, pause or kill.",
        ),
        (
            "ls",
            loss,
            "loss is not possible here: this kernel has no packet filter that drops packets at \
             random. Try partition, pause or kill.",
        ),
    ] {
        let folder = instead_of_nft(program);
        let path = std::env::var("PATH").unwrap_or_default();
        let path = format!("{}:{path}", folder.path().display());
        let mut command = demo.command(fault);
        let output = command.env("PATH", path).output().unwrap();
        forget_new(&before.2);
        assert_eq!(output.status.code(), Some(7), "{output:?}");
        // One test case installs the program `ls` under the name `nft`. This fake `nft` treats the
        // nftables rule as a file name. The error is usually "no such file", but some container
        // file systems report "name too long". Accept both.
        let other = "error: loss is not possible here: /usr/sbin/nft: cannot access ";
        let printed = said(&output);
        // The first `delay` command in a checkout builds `netshim`. In that case, a message about
        // the build comes before the error.
        let error = printed.find("error: ").map_or("", |at| &printed[at..]);
        if !(program == "ls" && error.starts_with(other)) {
            assert_eq!(error, format!("error: {wanted}\n"));
        }
        assert_eq!(demo.expect(0, &["faults"]), "no faults\n");
    }
    assert_eq!((routes(&demo), rules(&demo)), (before.0, before.1));
}
