//! Tests which entries of a directory go into a deploy.

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::Command;

use super::*;

/// A directory `site` to deploy, in a temporary folder.
struct Site(tempfile::TempDir);

impl Site {
    /// Creates `site.yaml`, in which a resource uses each of `sources`, and the other files.
    fn new(sources: &[&str], files: &[&str]) -> Self {
        let site = Site(tempfile::tempdir().unwrap());
        let resource = |source: &&str| match source.ends_with('/') {
            true => format!("{{name: /x/{source}, source: {source}, recurse: true}}"),
            false => format!("{{name: '/x/{source}', source: '{source}'}}"),
        };
        let resources = sources.iter().map(resource).collect::<Vec<_>>().join(", ");
        site.write("site.yaml", &format!("{{graph: g, resources: {{file: [{resources}]}}}}"));
        files.iter().for_each(|file| site.write(file, file));
        site
    }

    fn at(&self, path: &str) -> std::path::PathBuf {
        self.0.path().join("site").join(path)
    }

    fn write(&self, path: &str, text: &str) {
        fs::create_dir_all(self.at(path).parent().unwrap()).unwrap();
        fs::write(self.at(path), text).unwrap();
    }

    fn link(&self, path: &str, target: &str) {
        symlink(target, self.at(path)).unwrap();
    }

    fn git(&self, words: &str) {
        let mut git = Command::new("git");
        git.env("GIT_CONFIG_GLOBAL", "/dev/null").env_remove("GIT_DIR").current_dir(self.at(""));
        let said = git.args(words.split(' ')).output().unwrap();
        assert!(said.status.success(), "{said:?}");
    }

    /// The paths in the deploy or the error, and the notes.
    fn read(&self, allow_incomplete: bool) -> (Result<String, String>, String) {
        let (mut notes, hosts) = (String::new(), [HostName::parse("h2").unwrap()]);
        let source = read(&self.at(""), hosts.iter(), allow_incomplete, &mut notes);
        let paths = source.map(|source| source.directory.paths().collect::<Vec<_>>().join(" "));
        (paths.map_err(|error| error.sentence), notes)
    }
}

#[test]
fn repositories_and_leftovers_are_left_out_and_named() {
    let files = [".git/config", "www/a/.git", "www/.a.swp", "www/b", "named~", ".hidden"];
    let site = Site::new(&["www/", "named~"], &files);
    site.link(".#site.yaml", "someone@laptop.42");
    let (paths, notes) = site.read(false);
    assert_eq!(paths.unwrap(), ".hidden named~ site.yaml www/b");
    assert_eq!(
        notes,
        "left out  .git/, www/a/.git (version control data)\n\
         left out  .#site.yaml, www/.a.swp (left by an editor)\n"
    );
}

#[test]
fn file_that_git_ignores_stays_only_if_it_is_used() {
    let files = [".env", "build/app", "build/log", "www/app.js", "secrets.yaml", "h2.yaml", "a.js"];
    let site = Site::new(&["www/", "build/app"], &files);
    site.write("../.gitignore", ".env\nbuild/\n*.js\n*.yaml\n");
    let outside = site.read(false).0.unwrap();
    assert!(outside.contains(".env"), "without a repository, nothing is ignored");
    site.git("init -q ..");
    site.git("add -f a.js");
    let (paths, notes) = site.read(false);
    assert_eq!(paths.unwrap(), "a.js build/app h2.yaml site.yaml www/app.js");
    assert!(notes.contains("left out  .env, build/log, secrets.yaml (ignored by git"), "{notes}");
    assert!(notes.contains("warning: deploying 1 file that git ignores"), "{notes}");
    site.git("rm -q --cached a.js");
    let latin = [b"# Schl\xfcssel\n", &fs::read(site.at("../.gitignore")).unwrap()[..]].concat();
    fs::write(site.at("../.gitignore"), latin).unwrap();
    assert_eq!(site.read(false).0.unwrap(), "build/app h2.yaml site.yaml www/app.js");
    site.write("../.gitignore", ".env\nsite/\n");
    assert_eq!(site.read(false).0.unwrap(), outside, "the directory is no part of the repository");
}

#[test]
fn git_decides_what_it_ignores_also_behind_a_link() {
    let site = Site::new(&["www/", "lib/a.js"], &["shared/b.js", "code/a.js", "code/c.js"]);
    site.link("www", "shared");
    site.link("lib", "code");
    site.write("../patterns", "[[:alpha:]].js\n");
    site.git("init -q");
    site.git("config core.excludesFile ../patterns");
    site.git("add site.yaml");
    let wanted = "code/a.js lib/a.js shared/b.js site.yaml www/b.js";
    assert_eq!(site.read(false).0.unwrap(), wanted);
}

#[test]
fn quorateignore_leaves_out_and_takes_back() {
    let site = Site::new(&["www/", "docs/motd"], &["www/a.map", "www/b~", "docs/motd", "docs/c"]);
    site.write(".quorateignore", "\u{feff}docs/\r\n*.map\r\n");
    site.write("www/.quorateignore", "!b~\n.quorateignore\n");
    assert_eq!(site.read(false).0.unwrap(), ".quorateignore docs/motd site.yaml www/b~");
    site.write(".quorateignore", "[z-a]\n");
    assert!(site.read(false).0.unwrap_err().contains(".quorateignore: it is invalid"));
}

#[test]
fn incomplete_checkout_is_rejected_only_where_it_is_used() {
    let site = Site::new(&["www/"], &["www/a"]);
    site.write(".gitmodules", "[submodule \"a\"]\n\tpath = docs/theme\n\tpath = www/theme\n");
    fs::create_dir_all(site.at("docs/theme")).unwrap();
    let (paths, notes) = site.read(false);
    assert!(paths.is_ok() && notes.starts_with("warning: docs/theme is a submodule"), "{notes}");
    fs::create_dir_all(site.at("www/theme")).unwrap();
    site.write("www/logo", "version https://git-lfs.github.com/spec/v1\noid sha256:4d\nsize 9\n");
    site.write("www/deep/b", "b");
    site.git("init -q");
    site.git("add www/deep");
    site.git("update-index --skip-worktree www/deep/b");
    fs::remove_dir_all(site.at("www/deep")).unwrap();
    site.link("www/film", "../.git/annex/objects/ab/SHA256E-s9");
    let error = site.read(false).0.unwrap_err();
    for part in ["www/theme: it is a submodule", "www/logo: it is a pointer", "www/deep: it is mis"]
    {
        assert!(error.contains(part), "{error}");
    }
    let (paths, notes) = site.read(true);
    assert!(paths.is_ok() && notes.matches("warning").count() == 5, "{notes}");
}

#[test]
fn links_inside_the_directory_are_followed() {
    let site = Site::new(&[], &["common/run.sh", "common/deep/b"]);
    fs::set_permissions(site.at("common/run.sh"), fs::Permissions::from_mode(0o700)).unwrap();
    site.link("h2.yaml", "site.yaml");
    site.link("common/deep/c", "../run.sh");
    site.link("web", "common/deep");
    let source = read(&site.at(""), [].iter(), false, &mut String::new()).ok().unwrap();
    assert_eq!(source.directory.read("web/c"), Some(&b"common/run.sh"[..]));
    assert!(source.directory.is_executable("web/c") && source.private.contains("web/c"));
    assert_eq!(source.directory.read("h2.yaml"), source.directory.read("site.yaml"));
}

#[test]
fn all_rejected_entries_are_reported_at_once() {
    let site = Site::new(&[], &[".git/config", "a/1", "b/1", "../outside"]);
    let links = [
        ("out", "../outside", "out: it is a symbolic link that leads out of"),
        ("nothing", "missing", "nothing: it is a symbolic link that leads nowhere"),
        ("token", ".git/config", "leads to .git/config, which is left out"),
        ("top", ".", "top: it is a symbolic link that leads to a directory that contains"),
        ("a/b", "../b", "a/b/a: it is a symbolic link that leads to a directory that contains"),
        ("b/a", "../a", "b/a/b: "),
    ];
    links.iter().for_each(|(path, target, _)| site.link(path, target));
    let error = site.read(false).0.unwrap_err();
    links.iter().for_each(|(.., part)| assert!(error.contains(part), "{part}: {error}"));
}

#[test]
fn links_cannot_multiply_without_end() {
    let site = Site::new(&[], &["40/file"]);
    for level in 0..40 {
        site.write(&format!("{level}/file"), "");
        for name in ["a", "b"] {
            site.link(&format!("{level}/{name}"), &format!("../{}", level + 1));
        }
    }
    assert!(site.read(false).0.unwrap_err().contains("links add more than 10000 files"));
}

#[test]
fn large_file_is_rejected_before_it_is_read() {
    let site = Site::new(&[], &[]);
    File::create(site.at("image")).unwrap().set_len(1 << 40).unwrap();
    let error = site.read(false).0.unwrap_err();
    assert!(error.contains("is 16 MiB") && error.contains("image (1048576 MiB)"), "{error}");
    let alone = read(&site.at("image"), [].iter(), false, &mut String::new());
    assert!(alone.err().unwrap().sentence.contains("is 16 MiB"));
}

#[test]
fn modules_of_puppet_stay_without_their_tests() {
    let site = Site::new(&[], &["puppet/modules/m/manifests/init.pp", "puppet/modules/m/spec/a"]);
    assert!(site.read(false).0.unwrap().contains("spec/a"), "no role uses Puppet yet");
    site.write("site.yaml", "language: 3\ngraph: g\nroles: [{role: r, puppet: m}]\n");
    site.write("../.gitignore", "modules/\n");
    site.git("init -q ..");
    let (paths, notes) = site.read(false);
    assert_eq!(paths.unwrap(), "puppet/modules/m/manifests/init.pp site.yaml");
    assert!(!notes.contains("warning"), "{notes}");
}

#[test]
fn private_key_needs_more_than_its_first_line() {
    for (text, is_key) in [
        ("BEGIN\nDATA\nEND\n", true),
        ("key: |\r\n  BEGIN\r\n  DATA\r\n  END\r\n", true),
        (r#"{"key": "BEGIN\nDATA\nEND\n"}"#, true),
        ("echo 'BEGIN' >key\necho 'DATA' >>key\necho 'END' >>key\n", true),
        ("BEGIN\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,0A\n\nDATA\n", true),
        ("It starts with `BEGIN`.\n\nBEGIN\nDATA\n", true),
        ("BEGIN\n", false),
        ("BEGIN\n...\nEND\n", false),
        ("It starts with `BEGIN`. The public key is `ssh-ed25519 DATA`.\n", false),
    ] {
        let text = text
            .replace("BEGIN", "-----BEGIN OPENSSH PRIVATE KEY-----")
            .replace("END", "-----END OPENSSH PRIVATE KEY-----")
            .replace("DATA", &"b3Bl".repeat(16));
        assert_eq!(has_login_or_key(text.as_bytes()), is_key, "{text}");
    }
}
