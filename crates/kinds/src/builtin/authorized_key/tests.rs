//! Tests of the kind `ssh:authorized_key`, with a temporary home directory.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown, symlink};

use nix::unistd::Gid;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::kind::test_run::{build, changed, context, mistakes, would_change};
use crate::shared::access::key_search::KEYS;
use quorate_base::spec::Value;
use quorate_machine::resource_state::{state_file, write_state};

const KEY: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEB";

/// Replaces `K` with the type and the key.
fn filled(text: &str) -> String {
    text.replace('K', &format!("ssh-ed25519 {KEY}"))
}

fn wanted() -> Wanted {
    let line = Some(filled("K ann"));
    let entry = KeyEntry { user: "ann".to_owned(), file: None, fingerprint: key::fingerprint(KEY) };
    Wanted { entry, line, mkdir: true }
}

/// A user with this home. Under root, it is another user than the agent's.
fn user(home: &Path) -> User {
    let mut user = User::from_uid(Uid::from_raw(0)).unwrap().unwrap();
    let is_root = Uid::effective().is_root();
    user.uid = if is_root { Uid::from_raw(4242) } else { Uid::effective() };
    user.gid = if is_root { Gid::from_raw(4243) } else { Gid::effective() };
    User { dir: home.to_owned(), ..user }
}

#[test]
fn only_lines_with_the_key_change() {
    for (old, line, new) in [
        ("", Some("K a"), Some("K a\n")),
        ("# K\nother", Some("K"), Some("# K\nother\nK\n")),
        ("x\r\n  K  a \r\n", Some("K a"), None),
        ("x\nK a\ny\nK b\n", Some("restrict K c"), Some("x\nrestrict K c\ny\n")),
        ("command=\"a \\\" b\" K\nx\n", None, Some("x\n")),
        ("command=\"echo K\" other key\n", None, None),
    ] {
        let edit = key::plan(
            filled(old).as_bytes(),
            &key::fingerprint(KEY),
            line.map(filled).as_deref(),
            &KeyIndex::default(),
        );
        assert_eq!(edit.map(|edit| String::from_utf8(edit.content).unwrap()), new.map(filled));
    }
}

#[test]
fn parts_and_whole_line_mean_the_same() {
    let line = |given: &[(&str, Value)]| {
        let fields =
            given.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        read_line(&mut Reader::new(&fields)).unwrap().1
    };
    let text = |text: &str| Value::Str(text.to_owned());
    let options = ("options", Value::List(vec![text("restrict"), text("command=\"a b\"")]));
    let whole = filled("restrict,command=\"a b\" K my key");
    assert_eq!(line(&[("content", text(&format!("\u{feff}{whole}\r\n")))]), whole);
    assert_eq!(line(&[("content", text(&filled("K my key"))), options.clone()]), whole);
    assert_eq!(line(&[("key", text(KEY)), ("comment", text("my key")), options]), whole);
}

#[test]
fn every_mistake_is_reported() {
    let text = |text: &str| Value::Str(text.to_owned());
    let key = || ("key", text(KEY));
    for (fields, wrong) in [
        (vec![], "content"),
        (vec![("key", text(&KEY[..60]))], "key"),
        (vec![("content", text("-----BEGIN OPENSSH PRIVATE KEY-----"))], "content"),
        (vec![("content", text(&filled("K a\nK b")))], "content"),
        (vec![key(), ("type", text("ssh-rsa"))], "type"),
        (vec![key(), ("comment", text("a\nb"))], "comment"),
        (vec![key(), ("options", Value::List(vec![text("command=a b")]))], "options"),
    ] {
        assert_eq!(mistakes("ssh:authorized_key", "k", &fields), ["user", wrong]);
    }
}

#[test]
fn new_directory_and_file_are_private_to_the_user() {
    let home = tempfile::tempdir().unwrap();
    let user = user(home.path());
    let dry = Context { apply: false, ..context() };
    assert_eq!(would_change(wanted().converge_for(&user, &dry)), "key added");
    let error = Wanted { mkdir: false, ..wanted() }.converge_for(&user, &context()).unwrap_err();
    assert!(error.contains("; create the directory"), "{error}");
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 0);
    assert_eq!(changed(wanted().converge_for(&user, &context())), "key added");
    assert_eq!(wanted().converge_for(&user, &context()), Ok(Outcome::Unchanged));
    for (name, mode) in [(".ssh", 0o700), (KEYS, 0o600)] {
        let found = fs::metadata(home.path().join(name)).unwrap();
        let expected = (user.uid.as_raw(), user.gid.as_raw(), mode);
        assert_eq!((found.uid(), found.gid(), found.mode() & 0o7777), expected);
    }
    assert_eq!(fs::read_to_string(home.path().join(KEYS)).unwrap(), filled("K ann\n"));
}

#[test]
fn links_in_the_home_directory_are_rejected() {
    let home = tempfile::tempdir().unwrap();
    let at = |name: &str| home.path().join(name);
    let rejected = |reason: &str| {
        let error = wanted().converge_for(&user(home.path()), &context()).unwrap_err();
        assert!(error.contains(reason), "{error}");
        assert_eq!(fs::read_to_string(at("other/authorized_keys")).unwrap(), "theirs\n");
    };
    fs::create_dir(at("other")).unwrap();
    fs::write(at("other/authorized_keys"), "theirs\n").unwrap();
    symlink("other", at(".ssh")).unwrap();
    rejected(".ssh is a symbolic link");
    fs::remove_file(at(".ssh")).unwrap();
    fs::create_dir(at(".ssh")).unwrap();
    symlink("../other/authorized_keys", at(KEYS)).unwrap();
    rejected("authorized_keys is a symbolic link");
    if Uid::effective().is_root() {
        fs::remove_file(at(KEYS)).unwrap();
        fs::hard_link(at("other/authorized_keys"), at(KEYS)).unwrap();
        rejected("is a hard link to a file of user 0");
        fs::remove_file(at(KEYS)).unwrap();
        fs::write(at(KEYS), "").unwrap();
        chown(at(KEYS), Some(7), None).unwrap();
        rejected("belongs to user 7");
    }
}

#[tokio::test]
async fn missing_user_is_an_error_only_for_a_wanted_key() {
    let fields = |state| [("user", "no-such-user"), ("key", KEY), ("state", state)];
    let key = build("ssh:authorized_key", "k", &fields("exists")).unwrap();
    let error = key.run(&context()).await.unwrap_err();
    assert_eq!(error, "the user `no-such-user` does not exist; create it, or name another `user`");
    let dry = Context { apply: false, ..context() };
    assert_eq!(key.run(&dry).await, Ok(Outcome::NotYet(error)));
    let absent = build("ssh:authorized_key", "k", &fields("absent")).unwrap();
    assert_eq!(absent.run(&context()).await, Ok(Outcome::Unchanged));
}

#[test]
fn options_are_checked_as_sshd_does() {
    for (option, wrong) in [
        ("from=10.0.0.0/8,!10.1.2.3", None),
        (r#"No-Pty,command="a,\"b\"",expiry-time="20300101Z""#, None),
        ("restrict,no-ptty", Some(2)),
        ("from=10.0.0.1/8", Some(1)),
        ("expiry-time=2030-01-01", Some(1)),
        (r#"from="a",from="b""#, Some(2)),
        ("command", Some(1)),
        ("from=10.0.0.1,restrict", Some(1)),
        ("expiry-time=20261399", Some(1)),
    ] {
        assert_eq!(options::mistake(&options::quoted(option)).map(|it| it.0), wrong, "{option}");
    }
}

#[tokio::test]
async fn entry_of_a_stored_record_goes_after_a_change() {
    let folder = tempfile::tempdir().unwrap();
    let cx = Context { state_dir: folder.path().into(), ..context() };
    let path = folder.path().join("keys");
    let file = path.to_str().unwrap();
    let user = User::from_uid(Uid::effective()).unwrap().unwrap().name;
    let record =
        include_str!("../../../../../tests/compat/key-entry-1.json").replace("/keys", file);
    write_state(&state_file(folder.path(), cx.in_graph.id()), record.as_bytes()).unwrap();
    write_state(&path, filled("# other\nK\n").as_bytes()).unwrap();
    let new = KEY.replace("AQEB", "AgIC");
    let key = build("ssh:authorized_key", "k", &[("user", &user), ("file", file), ("key", &new)]);
    assert_eq!(changed(key.unwrap().run(&cx).await), "key added, earlier key removed");
    assert_eq!(fs::read_to_string(&path).unwrap(), format!("# other\nssh-ed25519 {new}\n"));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn any_file_converges_in_one_edit(old in "(K|[a#é\" \\\\\r\n]){0,12}", present: bool) {
        let line = present.then(|| filled("restrict K a"));
        let key = key::fingerprint(KEY);
        let index = KeyIndex::default();
        if let Some(edit) = key::plan(filled(&old).as_bytes(), &key, line.as_deref(), &index) {
            prop_assert_eq!(key::plan(&edit.content, &key, line.as_deref(), &index), None);
        }
    }
}
