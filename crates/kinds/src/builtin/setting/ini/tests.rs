//! Tests the dialects on files. `xtask/tests/debian/dialects.rs` asks their programs.

use std::fs;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::{DIALECTS, ParseCache, Wanted, plan};
use crate::kind::Outcome;
use crate::kind::test_run::{build, context};

/// Sets `KEY` or `SECTION/KEY` in the first of these files, twice. The value `-` means absent.
/// Returns the new content with any warning after it, or the error.
async fn edit(files: &[(&str, &str)], address: &str, value: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let path = folder.path().join(files[0].0);
    let (section, key) = address.split_once('/').unwrap_or(("", address));
    let value = if value == "-" { ("state", "absent") } else { ("value", value) };
    let fields = [("file", path.to_str().unwrap()), ("section", section), value];
    let setting = build("setting", key, &fields).unwrap();
    let cx = context();
    if let Err(why) = setting.run(&cx).await {
        assert_eq!(fs::read_to_string(&path).unwrap(), files[0].1);
        return why.split_once(": ").unwrap().1.to_owned();
    }
    assert_eq!(setting.run(&cx).await, Ok(Outcome::Unchanged), "{files:?}");
    let warning = cx.in_graph.warning().replace(folder.path().to_str().unwrap(), "");
    fs::read_to_string(path).unwrap() + warning.split(';').next().unwrap()
}

const SHELL: &str = "etc/default/shop";
const POOL: &str = "etc/php/8.4/fpm/pool.d/shop.conf";

#[tokio::test]
async fn value_gets_the_quotes_of_its_program() {
    for (file, old, address, value, new) in [
        (SHELL, "A=\n", "A", "-a -b", "A=\"-a -b\"\n"),
        (SHELL, "A=-a -b # why\n", "A", "-a -b", "A=\"-a -b\" # why\n"),
        (SHELL, "", "A", "pa$$word", "A=\"pa\\$\\$word\"\n"),
        (SHELL, "A='x'\n", "A", "it's", "A='it'\\''s'\n"),
        ("my.cnf", "[client]\n", "client/password", "a#b", "[client]\npassword=\"a#b\"\n"),
        ("redis.conf", "logfile /a\n", "logfile", "", "logfile \"\"\n"),
        ("redis.conf", "save \"\"\n", "save", "900 1", "save 900 1\n"),
        (POOL, "[a]\n", "a/env[DB]", "db?tls=1", "[a]\nenv[DB]=\"db?tls=1\"\n"),
        ("php.ini", "a = \"x\"\n", "b", "E_ALL & ~E_NOTICE", "a = \"x\"\nb = E_ALL & ~E_NOTICE\n"),
        ("postgresql.conf", "a = 8MB\n", "a", "1.5GB", "a = '1.5GB'\n"),
        ("main.cf", "a = x # y\n", "a", "x", "a = x\n"),
        ("sshd_config", "", "Banner", "/a b", "Banner \"/a b\"\n"),
        ("a.service", "[S]\n", "S/Environment", "A=b c", "[S]\nEnvironment=\"A=b c\"\n"),
        (".env", "", "A", "b c", "A=b c\nthe value has no quotes"),
    ] {
        assert_eq!(edit(&[(file, old)], address, value).await, new);
    }
}

#[tokio::test]
async fn own_quotes_escapes_and_variables_keep_their_meaning() {
    for (file, old, address, value, new) in [
        (SHELL, "A=1\n", "A", "'a b'", "A='a b'\n"),
        (SHELL, "A=1\n", "A", "$HOME/x", "A=$HOME/x\n"),
        (SHELL, "A=1\n", "A", "${B} -x", "A=\"${B} -x\"\n"),
        (SHELL, "A='1'\n", "A", "$B", "A='$B'\n"),
        (SHELL, "A=\"1\"\n", "A", r#"a \"b\""#, "A=\"a \\\"b\\\"\"\n"),
        (SHELL, "A=1\n", "A", "\"$B\"/x", "A=\"$B\"/x\n"),
        (SHELL, "A=1\n", "A", r"a\$b", "A=a\\$b\n"),
        (SHELL, "A=1\n", "A", r#"$(b "c") d="e""#, "A=\"$(b \"c\") d=\\\"e\\\"\"\n"),
        ("postgresql.conf", "a = 1\n", "a", "8MB # why", "a = 8MB # why\n"),
        (SHELL, "A=1\n", "export B", "2", "A=1\nexport B=2\n"),
        ("postgresql.conf", "a = 'x'\n", "a", "it''s", "a = 'it''s'\n"),
        ("nginx.conf", "a 1;\nhttp {\n  b 2;\n}\n", "b", "3;", "a 1;\nhttp {\n  b 3;\n}\n"),
        ("mongod.conf", "net:\n  port: 1\n", "port", "2", "net:\n  port: 2\n"),
    ] {
        assert_eq!(edit(&[(file, old)], address, value).await, new);
    }
}

#[tokio::test]
async fn edit_finds_the_lines_that_the_program_reads() {
    for (file, old, address, value, new) in [
        ("my.cnf", "[s]\n#a_b = 1\na-b = 2\n", "s/a_b", "3", "[s]\n#a_b = 1\na-b = 3\n"),
        ("my.cnf", "[s]\nskip-a =\n", "s/skip-a", "", "[s]\nskip-a\n"),
        ("app.conf", "a=1\n#quiet\n", "quiet", "", "a=1\n#quiet\nquiet\n"),
        ("vars", "export A=1\nexport B=2\n", "A", "-", "export B=2\n"),
        ("dovecot.conf", "#a = 1\nb {\n}\n", "a", "2", "#a = 1\na = 2\nb {\n}\n"),
        ("vars", "export A=1\n", "B", "2", "export A=1\nexport B=2\n"),
        (SHELL, "A=\"1\nB=2\"\nC=3\n", "A", "x", "A=\"x\"\nC=3\n"),
        (SHELL, "A=1; export A\n", "A", "2", "A=2; export A\n"),
        ("main.cf", "a = 1\nb = x,\n# c\n  y\n\n", "b", "-", "a = 1\n\n"),
        ("a.service", "[S]\nExecA=\nExecA=a \\\n b\n", "S/ExecA", "c", "[S]\nExecA=\nExecA=c\n"),
        ("postgresql.conf", "a = 1\na = 2\n", "a", "3", "a = 1\na = 3\n"),
        ("sshd_config", "A 1\na 2\n", "A", "3", "A 3\na 2\n"),
        ("ssh_config", "Host *\n A 1\n", "Host b/A", "2", "Host b\nA 2\n\nHost *\n A 1\n"),
        ("php.ini", "[PHP]\n[Date]\na = 1\n", "PHP/a", "2", "[PHP]\n[Date]\na = 2\n"),
    ] {
        assert_eq!(edit(&[(file, old)], address, value).await, new);
    }
}

#[tokio::test]
async fn edit_that_would_damage_the_file_is_refused() {
    let nginx = "a 1;\nhttp {\n  b 2;\n}\n";
    let several = "the value in line 2 has several lines";
    for (file, old, address, value, why) in [
        ("nginx.conf", nginx, "a", "4", "its settings end with `;`"),
        ("nginx.conf", nginx, "http/c", "4;", "it has no sections in brackets"),
        ("nginx.conf", nginx, "c", "4;", "it has blocks"),
        ("nginx.conf", nginx, "http", "-", several),
        ("haproxy.cfg", "global\n  a 2\n", "global/b", "9", "it has no sections in brackets"),
        (SHELL, "if a; then\n A=1\nfi\n", "A", "-", "line 2 is alone"),
        ("mongod.conf", "net:\n  a: 1\n", "a", "*", "it is YAML"),
        ("jail.local", "[s]\nact = a\n  b[c=d]\n", "s/act", "a", several),
        ("app.conf", "[s]\na = [\n\"b=1\",\n]\n", "s/a", "[]", several),
        ("my.cnf", "[mysqld]\na = 1\n", "b", "2", "the format `mysql` needs a section"),
        ("redis.conf", "a 1\n", "s/b", "2", "the format `redis` has no sections"),
        ("sshd_config", "Port 1\nPort 2\n", "Port", "3", "`Port` is set in the lines 1 and 2"),
    ] {
        let error = edit(&[(file, old)], address, value).await;
        assert!(error.starts_with(why), "{old:?}: {error}");
    }
}

#[tokio::test]
async fn setting_wins_against_an_include_or_names_it() {
    let main = ("sshd_config", "Include sshd_config.d/*.conf\nA no\n");
    let cloud = ("sshd_config.d/50.conf", "a yes\n");
    let database = [("postgresql.conf", "A = 1\ninclude_dir 'c'\n"), ("c/a.conf", "a = 2\n")];
    let late = [("sshd_config.d/99.conf", ""), main, cloud];
    for (files, new) in [
        (&[main][..], main.1),
        (&[main, cloud], "A no\nInclude sshd_config.d/*.conf\n"),
        (&database, "include_dir 'c'\nA = no\n"),
        (&late, "A no\nline 1 of /sshd_config.d/50.conf overrules `A`"),
    ] {
        assert_eq!(edit(files, "A", "no").await, new);
    }
}

/// Parts of a file, of which many change the meaning of their neighbours.
const PIECES: [&str; 16] = [
    "a=1\n",
    "b = 'x y'\r\n",
    "a=\"1\n",
    "\"\n",
    "a=1\\\n",
    "a=(\n",
    ")\n",
    "  c 2;\n",
    "d: {\n",
    "#a=2\n",
    "\n",
    "[S]\n",
    "[T]\n",
    "Match x\n",
    "UsePAM yes\n",
    "export e=",
];

fn some_pieces() -> impl Strategy<Value = Vec<&'static str>> {
    prop::collection::vec(prop::sample::select(&PIECES[..]), 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(5), ..Default::default() })]

    #[test]
    fn updated_parse_equals_a_new_one(
        edits in prop::collection::vec(
            (0..9_usize, 0..3_usize, some_pieces()),
            1..10,
        ),
    ) {
        let path = "/f".as_ref();
        let kept = ParseCache::default();
        let mut pieces = Vec::new();
        for (start, length, new) in edits {
            pieces.splice(start.min(pieces.len())..(start + length).min(pieces.len()), new);
            let text = pieces.concat();
            let content = text.as_bytes();
            let fresh = ParseCache::default();
            prop_assert_eq!(kept.symptoms(content), fresh.symptoms(content));
            for dialect in &DIALECTS {
                let parse = |cache: &ParseCache| cache.document(path, content, dialect);
                prop_assert!(parse(&kept) == parse(&fresh), "{}: {:?}", dialect.name, text);
            }
        }
    }

    #[test]
    fn each_dialect_converges_in_one_edit_on_any_text(
        old in r#"((export | |#)?(a|b|\[S\]|Match x)[ =]{0,2}[aé"'#;$({}) \\]{0,5}\r?\n){0,5}"#,
        section in prop::option::of("S|Match x"),
        value in prop::option::of(r#"[aé"'#;=$({})` \\]{0,6}"#),
    ) {
        for dialect in DIALECTS.iter().filter(|dialect| !dialect.is_general()) {
            let section = section.as_deref();
            let value = value.as_deref();
            let parses = &Default::default();
            let wanted = Wanted { path: "/f".as_ref(), dialect, section, key: "a", value, parses };
            if let Ok(Some(edit)) = plan(old.as_bytes(), wanted, &()) {
                let again = plan(&edit.content, wanted, &()).ok().flatten();
                prop_assert_eq!(again, None, "{}", dialect.name);
            }
        }
    }
}
