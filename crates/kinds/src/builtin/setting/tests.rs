//! Tests of the kind `setting` and of its formats.

use std::fs;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::kind::conflict;
use crate::kind::test_run::{build, changed, context, would_change};
use quorate_base::spec::Value;

/// Applies a setting to `old`, and checks that a second run changes nothing. `path` is `KEY` or
/// `SECTION/KEY`.
fn apply(format: Format, old: &str, path: &str, value: Option<&str>) -> Result<String, String> {
    let (section, key) = path.split_once('/').unwrap_or(("", path));
    let fields = [("section".to_owned(), Value::Str(section.to_owned()))].into_iter().collect();
    let address = read_address(&mut Reader::new(&fields), &ResourceId::new("setting", key), format);
    let value = value.map(str::to_owned);
    let setting = Setting { value, ..Setting::at(&PathBuf::new(), address, None) };
    let Some(edit) = setting.plan(old.as_bytes(), &())? else { return Ok(old.to_owned()) };
    assert_eq!(setting.plan(&edit.content, &()), Ok(None), "second run on {old:?}");
    Ok(String::from_utf8(edit.content).unwrap())
}

/// Checks each row as it is, and with CRLF and a byte order mark. The value `-` means absent.
fn check(format: Format, rows: &[(&str, &str, &str, &str)]) {
    for (old, path, value, new) in rows {
        let value = Some(*value).filter(|value| *value != "-");
        assert_eq!(apply(format, old, path, value).as_deref(), Ok(*new), "{old:?}");
        if old.contains('\n') {
            let windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
            assert_eq!(apply(format, &windows(old), path, value), Ok(windows(new)), "{old:?}");
        }
    }
}

#[test]
fn ini_edit_changes_only_the_setting() {
    check(
        Format::Ini,
        &[
            ("", "a", "1", "a=1\n"),
            ("", "s/a", "1", "[s]\na=1\n"),
            ("a = 1", "b", "2", "a = 1\nb = 2\n"),
            ("a\t=  1 ; why\n", "a", "2", "a\t=  2 ; why\n"),
            ("a: 1\n", "b", "x=y", "a: 1\nb: x=y\n"),
            ("a =\n", "a", "1", "a = 1\n"),
            ("a =   # why\n", "a", "1", "a = 1   # why\n"),
            ("a = 1 # why\n", "a", "", "a =  # why\n"),
            ("a = #fff\n", "a", "#000", "a = #000\n"),
            ("a = 1\n", "a", "x # y", "a = x # y\n"),
            ("a = x y\n", "a", "x", "a = x\n"),
            ("a = 1\nflag\n", "flag", "", "a = 1\nflag\n"),
            ("ab = 1\na b = 2\n", "a", "3", "ab = 1\na b = 2\na = 3\n"),
            ("[g]\n  log file = a\n", "g/log file", "b", "[g]\n  log file = b\n"),
            ("[s]\n a=1\n\n# t\n[t]\n", "[s]/b", "2", "[s]\n a=1\n b=2\n\n# t\n[t]\n"),
            ("[s]\na=1\n", "t/a", "2", "[s]\na=1\n\n[t]\na=2\n"),
            ("[s]\na=1\n", "b", "2", "b=2\n[s]\na=1\n"),
            ("[s]\n#A=\n#B=1\n", "s/A", "2", "[s]\n#A=\nA=2\n#B=1\n"),
            ("proxy=a\n", "PROXY", "b", "proxy=a\nPROXY=b\n"),
            ("A=\"x\"\n", "B", "y z", "A=\"x\"\nB=\"y z\"\n"),
            ("a=1 \\\nb=2\n", "b", "3", "a=1 \\\nb=2\nb=3\n"),
            ("a=1\n#a=2\na=3\n[s]\na=4\n", "a", "-", "#a=2\n[s]\na=4\n"),
        ],
    );
}

#[test]
fn postgresql_conf_keeps_its_quotes_and_comments() {
    let old = "#   name = value\n\
        data_directory = '/var/lib/pg'\t\t# use data in another directory\n\
        #listen_addresses = 'localhost'\t\t# what to listen on;\n\t\t\t# a list\n\
        port = 5432\t\t\t\t# (change requires restart)\n\
        #work_mem = 4MB\t\t\t\t# min 64kB\n\
        log_line_prefix = '%m # %p '\n\
        DateStyle = 'iso, mdy'\n\n# Add settings here\n";
    for (key, value, from, to) in [
        ("port", "5433", "5432\t", "5433\t"),
        ("data_directory", "/srv/pg", "/var/lib/pg", "/srv/pg"),
        ("data_directory", "'/var/lib/pg'", "", ""),
        ("listen_addresses", "*", "a list\n", "a list\nlisten_addresses = '*'\n"),
        ("work_mem", "64MB", "64kB\n", "64kB\nwork_mem = 64MB\n"),
        ("work_mem", "1.5GB", "64kB\n", "64kB\nwork_mem = '1.5GB'\n"),
        ("log_line_prefix", "%t ", "%m # %p ", "%t "),
        ("datestyle", "iso, dmy", "mdy", "dmy"),
        ("ext.list", "a,b", "mdy'\n", "mdy'\next.list = 'a,b'\n"),
        ("ext.share", "0.5", "mdy'\n", "mdy'\next.share = 0.5\n"),
        ("ext.name", "'it''s'", "mdy'\n", "mdy'\next.name = 'it''s'\n"),
    ] {
        check(Format::Ini, &[(old, key, value, &old.replacen(from, to, 1))]);
    }
}

#[test]
fn sshd_config_gets_global_keys_before_its_blocks() {
    let old = "# Port numbers\n#Port 22\nUsePAM yes\nSetEnv A=1\nSubsystem\tsftp\t/bin/sftp\n\n\
        Match User ann\n\tUsePAM no\n";
    for (path, value, from, to) in [
        ("Port", "2222", "22\n", "22\nPort 2222\n"),
        ("usepam", "no", "yes", "no"),
        ("SetEnv", "B=2", "A=1", "B=2"),
        ("Subsystem", "sftp internal-sftp", "sftp\t/bin/sftp", "sftp internal-sftp"),
        ("AllowUsers", "ann bob", "/sftp\n", "/sftp\nAllowUsers ann bob\n"),
        ("Match User ann/Banner", "none", " no\n", " no\n\tBanner none\n"),
        ("Match User bob/Banner", "none", " no\n", " no\n\nMatch User bob\nBanner none\n"),
    ] {
        check(Format::Ini, &[(old, path, value, &old.replacen(from, to, 1))]);
    }
}

#[test]
fn json_edit_changes_only_the_member() {
    check(
        Format::Json,
        &[
            ("", "a", "1", "{\n  \"a\": 1\n}\n"),
            ("", "a", "-", ""),
            ("{ \"a\" :1.50,\"b\":2}\n", "b", "true", "{ \"a\" :1.50,\"b\":true}\n"),
            ("{\n\t\"a\": 1\n}\n", "b.c", "x\"", "{\n\t\"a\": 1,\n\t\"b.c\": \"x\\\"\"\n}\n"),
            (r#"{"a": "1"}"#, "a", "2", r#"{"a": "2"}"#),
            (r#"{"a": 1}"#, "a", r#""1""#, r#"{"a": "1"}"#),
            (r#"{"a": [1,  2]}"#, "a", "[1,2]", r#"{"a": [1,  2]}"#),
            (r#"{"k":"}","s":{"k":1}}"#, "s/k", "2", r#"{"k":"}","s":{"k":2}}"#),
            (r#"{"a": 1}"#, "s.t/k", "v", r#"{"a": 1, "s": {"t": {"k": "v"}}}"#),
            ("{\n \"a\": 1,\n \"b\": 2\n}", "a", "-", "{\n \"b\": 2\n}"),
            ("{\n \"a\": 1,\n \"b\": 2\n}", "b", "-", "{\n \"a\": 1\n}"),
            (r#"{"a": 1}"#, "a", "-", "{}"),
        ],
    );
}

#[test]
fn toml_edit_changes_only_the_value() {
    check(
        Format::Toml,
        &[
            ("", "a", "x y", "a = \"x y\"\n"),
            ("a.x=1\nb  = 0x10 # why\na.y=2\n", "b", "17", "a.x=1\nb  = 17 # why\na.y=2\n"),
            ("a = 0x10\nb = 'x'\n", "a", "16", "a = 0x10\nb = 'x'\n"),
            ("a = '1.1'\n", "a", "1.2", "a = \"1.2\"\n"),
            ("a = [\n  1,\n] # c\n[t]\n", "b", "[2]", "a = [\n  1,\n] # c\nb = [2]\n[t]\n"),
            ("[s]\n  a = 1\n\n[t]\n", "s/b", "2", "[s]\n  a = 1\n  b = 2\n\n[t]\n"),
            ("# c\n[s] # d\n[t]\n", "s.b", "2", "# c\n[s] # d\nb = 2\n[t]\n"),
            ("[s]\n", "b", "2", "b = 2\n[s]\n"),
            ("[s.t]\n", "s/b", "2", "[s.t]\n\n[s]\nb = 2\n"),
            ("a = 1\n", "s.\"x.y\"/b", "2", "a = 1\n\n[s.\"x.y\"]\nb = 2\n"),
            ("[s]\nt.a = 1\n", "s.t/b", "2", "[s]\nt.a = 1\nt.b = 2\n"),
            ("s = { a = 1 }\n", "s/b", "2", "s = { a = 1, b = 2 }\n"),
            ("s = {}\n", "s.t/b", "2", "s = {t.b = 2}\n"),
            ("# c\ns.a = [\n1] # d\nb = 2\n", "s/a", "-", "# c\nb = 2\n"),
        ],
    );
}

#[test]
fn unclear_file_is_rejected_with_a_reason() {
    for (format, old, path, value, reason) in [
        (Format::Ini, "a=1\nb=1\na=2\n", "a", "2", "`a` is set in the lines 1 and 3;"),
        (Format::Ini, "a=1 \\\n 2\n", "a", "3", "the value in line 1 has several lines;"),
        (Format::Ini, "a =\n  x\n", "a", "3", "the value in line 1 has several lines;"),
        (Format::Ini, "[s]\n#a=1\n", "a", "2", "`a` belongs to a section; add `section: s`"),
        (Format::Ini, "a = 'x'\n", "a", "it's", "the value needs quotes,"),
        (Format::Ini, "a 1\nb 2\n", "c d", "3", "`c d` does not fit the syntax"),
        (Format::Ini, "a\0=\x001\0", "a", "2", "it is binary or UTF-16;"),
        (Format::Json, "{\"a\": 1,}", "a", "2", "it is not valid JSON ("),
        (Format::Json, "[]", "a", "2", "the top level is not an object;"),
        (Format::Json, r#"{"a":1,"a":2}"#, "a", "2", "an object has the key `a` twice;"),
        (Format::Toml, "a = 1\nb = secret\n", "a", "2", "it is not valid TOML (line 2:"),
        (Format::Toml, "[[s]]\n", "s/a", "2", "`s` is not a single table;"),
        (Format::Toml, "[s]\n", "s", "2", "`s` is a table;"),
    ] {
        let error = apply(format, old, path, Some(value)).unwrap_err();
        assert!(error.starts_with(reason) && !error.contains("secret"), "{error}");
    }
}

#[test]
fn every_mistake_is_reported() {
    for (name, fields, wrong) in [
        ("a", &[][..], &["file", "value"][..]),
        ("a=b", &[("file", "/f"), ("section", "a\nb"), ("value", "1")], &["key", "section"]),
        ("a", &[("file", "/f"), ("value", "1\nb=2")], &["value"]),
        ("a", &[("file", "/f.yaml"), ("value", "1")], &["file"]),
        ("a b", &[("file", "/f.toml"), ("state", "absent")], &["key"]),
    ] {
        let errors = build("setting", name, fields).unwrap_err();
        assert_eq!(errors.iter().filter_map(|error| error.field).collect::<Vec<_>>(), wrong);
    }
}

#[test]
fn only_different_values_of_one_key_conflict() {
    let of = |key: &str, value: &str| {
        let fields = [("value".to_owned(), Value::Str(value.to_owned()))].into_iter().collect();
        aspects(&ResourceId::new("setting", key), &fields)
    };
    assert!(conflict(&of("a", "1"), &of("a", "2")).is_some_and(|found| found.certain));
    assert_eq!(conflict(&of("a", "1"), &of("a", "1\n")), None);
    assert_eq!(conflict(&of("a", "1"), &of("b", "2")), None);
    let whole = [Aspect::Whole("a=1".to_owned())];
    assert!(conflict(&whole, &of("a", "1")).is_some_and(|found| !found.certain));
}

#[tokio::test]
async fn other_lines_of_an_ini_file_stay() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("app.ini");
    let content = |port: &str| {
        let before = b"; caf\xe9\n[web]\nport=1\n\n\n[db]  # main\nz\t=  1  \n  port =  ";
        [before, port.as_bytes(), b"   ; why\r\n#port = 2\nA=b"].concat()
    };
    fs::write(&path, content("5432")).unwrap();
    let fields = [("file", path.to_str().unwrap()), ("section", "db"), ("value", "6543")];
    let setting = build("setting", "port", &fields).unwrap();
    let dry = Context { apply: false, ..context() };
    assert_eq!(would_change(setting.run(&dry).await), "value changed");
    assert_eq!(fs::read(&path).unwrap(), content("5432"));
    assert_eq!(changed(setting.run(&context()).await), "value changed");
    assert_eq!(setting.run(&context()).await, Ok(Outcome::Unchanged));
    assert_eq!(fs::read(&path).unwrap(), content("6543"));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(23), ..Default::default() })]

    /// `apply` checks the second run.
    #[test]
    fn any_ini_edit_converges_and_keeps_other_lines(
        lines in prop::collection::vec(r#"[ #;]?(a|b|\[s\])?[ =:]{0,2}[ab"'#; \\]{0,5}"#, 0..6),
        path in "(s/)?a",
        value in r#"[ab"'#;= \\]{0,5}"#,
    ) {
        if let Ok(new) = apply(Format::Ini, &lines.join("\n"), &path, Some(&value)) {
            let lost = lines.iter().filter(|line| !new.split('\n').any(|kept| kept == *line));
            prop_assert!(lost.count() <= 1, "{new:?}");
        }
    }

    #[test]
    fn json_edit_equals_the_edit_of_the_parsed_value(
        members in prop::collection::btree_map("[ab\"é]{1,2}", "[a{}\",:\\\\]{0,4}", 0..4),
        pretty: bool,
        value in prop::option::of("x\\PC{0,4}"),
    ) {
        let mut tree = serde_json::json!({"a": 1, "s": members, "z": [{"a": 2}]});
        let old = if pretty { format!("{tree:#}") } else { tree.to_string() };
        let new = apply(Format::Json, &old, "s/a", value.as_deref()).unwrap();
        let object = tree["s"].as_object_mut().unwrap();
        match value {
            Some(value) => object.insert("a".to_owned(), value.into()),
            None => object.remove("a"),
        };
        prop_assert_eq!(serde_json::from_str::<serde_json::Value>(&new).unwrap(), tree);
    }
}
