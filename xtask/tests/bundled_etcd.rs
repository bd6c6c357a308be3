//! Tests how a package gets its etcd, with a server on loopback in place of GitHub and of the Go
//! module proxy.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use lab::paths;

/// Lays out `served` like etcd's release script and a module proxy do. The two programs start with
/// the bytes of those in `$PROGRAMS`, if that is set. `repository` has the tag of the release.
const PUBLISH: &str = r#"version=$("$SCRIPT" version)
name=etcd-v$version-linux-$ARCH
release=served/releases/download/v$version
mkdir -p "$name" "$release"
for program in etcd etcdutl; do
    [ -z "$PROGRAMS" ] || cp "$PROGRAMS/$program" "$name"
    printf '\ndep\texample.org/Of/%s\tv1.0.0\th1:x=\n' $program >>"$name/$program"
    printf 'dep\tgo.etcd.io/etcd/api/v3\tv%s\n=>\t../api\t(devel)\t\n' "$version" >>"$name/$program"
done
GZIP=-1 tar --create --gzip --file "$release/$name.tar.gz" "$name"
(cd "$release" && echo other >other.zip && sha256sum -- *.* >SHA256SUMS)

git init --quiet repository
cd repository
for program in etcd etcdutl; do
    echo "the licence of $program's library" >LICENSE.txt
    git add LICENSE.txt
    git -c user.name=a -c user.email=a@example.org commit --quiet --message "$program"
    module="../served/example.org/!of/$program/@v"
    mkdir -p "$module"
    git archive --prefix "example.org/Of/$program@v1.0.0/" --output "$module/v1.0.0.zip" HEAD
done
git tag "v$version""#;

/// A web server with a release of etcd, and with the Go modules of its programs.
pub(crate) struct Mirror {
    folder: tempfile::TempDir,
    pub(crate) url: String,
}

impl Mirror {
    /// With `None`, the release has stand-ins that cannot run.
    pub(crate) fn with_programs_of(programs: Option<&Path>) -> Mirror {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let mirror = Mirror { folder: tempfile::tempdir().unwrap(), url };
        let mut publish = mirror.command("sh");
        publish.args(["-ec", PUBLISH]).env("PROGRAMS", programs.unwrap_or(Path::new("")));
        expect(&mut publish, 0);

        let served = mirror.path("served");
        std::thread::spawn(move || {
            for client in listener.incoming() {
                answer(&client.unwrap(), &served);
            }
        });
        mirror
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A command that downloads only from this server.
    fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.folder).env("SCRIPT", script()).env("ARCH", lab::image::arch());
        command.env("XTASK_ETCD_REPOSITORY", &self.url).env("XTASK_GO_PROXY", &self.url);
        command.env("no_proxy", "127.0.0.1").env("GIT_CONFIG_GLOBAL", "/dev/null");
        command
    }

    fn sh(&self, script: &str, code: i32) -> String {
        expect(self.command("sh").args(["-ec", script]), code)
    }

    /// Runs `cargo xtask package` with a stand-in for the agent, and with no earlier download.
    fn package(&self, flags: &[&str], code: i32) -> String {
        self.sh(r#"printf '#!/bin/sh\n[ "$1" != man ] || touch "$2/quorate.1"\n' >agent"#, 0);
        let mut package = self.command(env!("CARGO_BIN_EXE_xtask"));
        package.args(["package", "--agent"]).arg(self.path("agent"));
        package.arg("--out").arg(self.path("out")).args(flags);
        expect(package.env("CARGO_TARGET_DIR", self.path("target")), code)
    }
}

/// Answers one request with a file below `served`.
fn answer(mut client: &TcpStream, served: &Path) {
    let lines = BufReader::new(client).lines().map(Result::unwrap);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let path = head[0].split(' ').nth(1).unwrap().trim_start_matches('/');
    let (status, body) = match fs::read(served.join(path)) {
        Ok(body) => ("200 OK", body),
        Err(_) => ("404 Not Found", Vec::new()),
    };
    write!(client, "HTTP/1.0 {status}\r\nContent-Length: {}\r\n\r\n", body.len()).unwrap();
    client.write_all(&body).unwrap();
}

fn script() -> PathBuf {
    paths::root().join("packaging/etcd")
}

/// Runs a command that must exit with `code`, and returns all that it printed.
#[track_caller]
fn expect(command: &mut Command, code: i32) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let text = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
    assert_eq!(status.code(), Some(code), "{text}");
    text
}

fn mirror() -> Option<Mirror> {
    if !["curl", "unzip"].into_iter().all(paths::is_installed) {
        lab::skip::unless_ci("curl or unzip is missing");
        return None;
    }
    Some(Mirror::with_programs_of(None))
}

#[test]
#[ignore = "needs curl, needs unzip"]
fn package_has_the_verified_etcd_and_its_licences() {
    let Some(mirror) = mirror() else { return };
    let said = mirror.package(&["--require-etcd-release"], 0);
    assert!(said.contains("etcd      the official release 3."), "{said}");
    let licences = mirror.sh(
        "tar --extract --file out/*.tar.gz --strip-components 1
        for name in etcd etcdutl; do cmp etcd-v*/$name usr/lib/quorate/bundled/$name; done
        cd usr/share/doc/quorate/etcd; cat copyright LICENSE libraries",
        0,
    );
    for text in ["The etcd Authors", "Apache License", "of etcd's library", "of etcdutl's library"]
    {
        assert!(licences.contains(text), "{text}: {licences}");
    }

    fs::remove_dir_all(mirror.path("served")).unwrap();
    let said = mirror.package(&[], 0);
    assert!(said.contains("etcd      the official release 3."), "the download is kept: {said}");
}

#[test]
#[ignore = "needs curl, needs unzip"]
fn damaged_etcd_or_missing_licence_makes_no_package() {
    for (damage, error) in [
        ("echo >>$(echo served/releases/*/*/*.tar.gz)", "does not match its checksum"),
        ("sed -i /tar.gz/d served/releases/*/*/SHA256SUMS", "does not match its checksum"),
        ("rm served/releases/*/*/*.tar.gz", "cannot download http://127.0.0.1:"),
        ("rm -r served/example.org/*/etcdutl", "cannot download the licence of example.org/Of/"),
    ] {
        let Some(mirror) = mirror() else { return };
        mirror.sh(damage, 0);
        let said = mirror.package(&[], 1);
        assert!(said.contains(error), "{damage}: {said}");
        assert_eq!(mirror.sh("find target -type f; test ! -e out", 0), "", "{damage}");
    }
}

#[test]
#[ignore = "needs curl, needs unzip"]
fn unreachable_etcd_is_debians_except_in_a_release() {
    let Some(mirror) = mirror() else { return };
    mirror.sh(
        "rm -r served/releases; mkdir -p target/tools/sid; cd target/tools/sid
        mkdir -p usr/bin usr/share/doc/etcd-server; echo Debian >usr/bin/etcd
        touch usr/bin/etcdutl libraries usr/share/doc/etcd-server/copyright",
        0,
    );
    let said = mirror.package(&["--require-etcd-release"], 1);
    assert!(said.contains("cannot reach http://127.0.0.1:"), "{said}");
    assert!(!mirror.path("out").exists());

    let said = mirror.package(&[], 0);
    assert!(said.contains("etcd      Debian sid's, which may lack security fixes of 3."), "{said}");
    let etcd =
        mirror.sh("tar --extract --to-stdout --file out/*.tar.gz --wildcards '*/bundled/etcd'", 0);
    assert_eq!(etcd, "Debian\n");
}

#[test]
fn only_a_newer_patch_of_the_series_fails_the_check() {
    let mirror = Mirror::with_programs_of(None);
    let check = |tags: &str, code| {
        let script = format!(
            r#"series=$("$SCRIPT" version | cut -d . -f 1,2)
            for tag in {tags}; do git -C repository tag "$tag"; done
            XTASK_ETCD_REPOSITORY=repository "$SCRIPT" check"#
        );
        mirror.sh(&script, code)
    };
    let said = check("v$series.0 v$series.999-rc.0 api/v$series.999 v99.0.0", 0);
    assert!(said.contains("is the newest patch release"), "{said}");
    let said = check("v$series.100", 1);
    assert!(said.contains(".100; change the version in packaging/etcd"), "{said}");
}
