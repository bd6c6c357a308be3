//! Tests the comments that a draft proposes.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::Texts;
use super::site::Site;
use crate::document::marks;

fn no_file(_: &str) -> std::io::Result<String> {
    Err(std::io::ErrorKind::NotFound.into())
}

fn drafted(path: &str, text: &str) -> String {
    let texts = Texts::from([(path.to_owned(), text.to_owned())]);
    super::drafted(&texts, Site::default(), &no_file)
        .unwrap()
        .remove(path)
        .unwrap_or(text.to_owned())
}

/// The comments for a page, in which `|` is a line break. The page must be valid with them.
fn comments(text: &str) -> String {
    let text = text.replace('|', "\n");
    let new = drafted("p.md", &text);
    marks::read("p.md", &new, &|_| Ok(String::new())).unwrap_or_else(|it| panic!("{it:?}\n{new}"));
    assert_eq!(drafted("p.md", &new), new, "a second draft adds nothing");
    let added = new.lines().filter(|line| !text.lines().any(|old| old == *line));
    Vec::from_iter(added).join(" ").replace("<!-- quorate: ", "").replace(" -->", ";")
}

#[test]
fn draft_finds_nodes_packages_placeholders_and_servers() {
    for (text, expected) in [
        (
            "```console|root@web:~# apt install -y nginx|```|```|root@db.test:~# psql -l|```",
            r#"nodes = ["web", "db"] strict = true packages = ["nginx", "postgresql"] hosts = {
            "db.test" = "db" }; skip reason="the header installs the packages"; run;"#,
        ),
        (
            "On each node, run:|```sh|etcd --peer <node2-ip>|```|Then, on node 1:|```sh|a|```",
            r#"nodes = ["node1", "node2"] strict = true packages = ["etcd-server"] values = {
            "<node2-ip>" = "${node2.address}" }; run node=all bg=etcd-1; run eventually=20s;"#,
        ),
        (
            "```sh|# For machine 1|a 10.0.0.5|# For machine 2|a 10.0.0.6|```",
            r#"nodes = ["machine1", "machine2"] strict = true hosts = { "10.0.0.5" = "machine1",
            "10.0.0.6" = "machine2" }; run split;"#,
        ),
        (
            "On the primary:||    # systemctl start a||On the standby, add to `/etc/a`:|```|b|```",
            r#"nodes = ["primary", "standby"] strict = true systemd = true command_timeout =
            "60s" timeout = "10m"; run prompt='# '; file to=/etc/a append node=standby;"#,
        ),
        (
            "```sh|nano /etc/a|```|```ini|b|```|```sh|# c.conf|d 1|```|```sql|e|```",
            r#"nodes = ["node1"], strict = true; skip reason="it is interactive"; file to=/etc/a
            append; file to=/root/c.conf; run into=mysql;"#,
        ),
        (
            "---|a: b|---|```sh|curl -O https://get.shop.io/a|```",
            r#"nodes = ["node1"], strict = true; skip reason="it needs the internet";"#,
        ),
    ] {
        assert_eq!(comments(text), Vec::from_iter(expected.split_whitespace()).join(" "));
    }
}

#[test]
fn draft_finds_sessions_errors_and_outputs() {
    for (text, expected) in [
        ("Start `calc -q`.|```|calc> 1|1|```", "run into='calc -q' prompt='calc> ';"),
        ("```sh|$ calc|calc> 1|```|```|calc> 2|```", "run prompt='calc> '; run prompt='calc> ';"),
        ("```sh|$ cat a|cat: a: Permission denied|$ ls|```", "run exit=any;"),
        ("```sh|shop list|```|It prints:|```|tea|```|```|shop add tea|```", "output; run;"),
        ("```sh|shop [OPTIONS]|```", "skip reason=\"it only shows the syntax\";"),
        ("```sh|shop join a|shop members|```", "run wait=20s;"),
        ("```sh|shop join a|shop add list|```", ""),
        ("```sql|use a|```|```sql|b;|```", "run into=mysql session; run into=mysql session;"),
        ("```sql|a;|```|```sh|db restart|```|```sql|b;|```", "run into=mysql; run into=mysql;"),
        ("```|$ sudo vim /etc/a||b = 1|$ ls|```", "file to=/etc/a;"),
        ("```|# vi /etc/hosts|::1 a|```|```sh|a|```", "file to=/etc/hosts append;"),
        ("```sh|vim /etc/a|shop reload|```", "skip reason=\"it is interactive\";"),
        ("On all my servers, like host2:|```sh|a|```", ""),
        ("```sh|a|```|```yaml|# /etc/a/*.yml|b|```|Add to `/etc/c/*`:|```ini|d|```", ""),
    ] {
        let found = comments(text);
        let (header, marks) = found.split_once(';').unwrap();
        assert_eq!(marks.trim(), expected, "{text}");
        assert_eq!(header.matches(',').count(), 1, "one node: {header}");
    }
}

#[test]
fn comments_stand_where_they_change_no_built_page() {
    // `H` is the header, and `M` a mark. `_` is an empty line that comes with it.
    for marked in [
        "# A|H||```sh|a|```",
        "---|a: b|---||A|===|H|```sh|a|```",
        "Title: A|    B||H|Text||```sh|a|```",
        "[a]: b||# A|H|M|```|$ a|```",
        "H|=== \"Tab\"|    M|_|    ```|    $ a|    ```",
        "H|!!! note||    sudo is needed||    M|_|    ```|    $ a|    ```",
        "H|1. Tight|    M|   ```|   $ a|   ```|2. List",
        "H|Text||M|_|        $ a",
    ] {
        for end in ["\n", "\r\n"] {
            let old = marked.split('|').filter(|line| !matches!(line.trim(), "H" | "M" | "_"));
            let expected = marked
                .replace('|', end)
                .replace('_', "")
                .replace('M', "<!-- quorate: run -->")
                .replace('H', "<!-- quorate: nodes = [\"node1\"], strict = true -->");
            assert_eq!(drafted("p.md", &Vec::from_iter(old).join(end)), expected);
        }
    }
}

#[test]
fn keys_that_all_pages_have_go_into_one_file() {
    let pages = [("d/a.md", "```\nshop list | jq .\n```"), ("d/e/b.md", "```sh\nshop add\n```")];
    let texts = Texts::from(pages.map(|(path, text)| (path.to_owned(), text.to_owned())));
    let mut site = Site::default();
    site.settings = Some("d/.quorate-book.toml".to_owned());
    site.names.insert("shop".to_owned());

    let new = super::drafted(&texts, site, &no_file).unwrap();
    assert!(new["d/.quorate-book.toml"].ends_with("\nstrict = true\npackages = [\"shop\"]\n"));
    assert!(new["d/e/b.md"].starts_with("<!-- quorate: nodes = [\"node1\"] -->\n"));

    let read = |path: &str| new.get(path).cloned().map_or_else(|| no_file(path), Ok);
    let header = marks::read("d/a.md", &new["d/a.md"], &read).unwrap().header;
    assert!(header.is_strict);
    assert_eq!(header.machines.unwrap().packages, ["shop", "jq"]);
}

const PIECES: &str = "\n~\n~\n```sh\n~\n```\n~\n# ~    ~- ~> ~$ ~root@é:/# ~on node1~On the client~\
                      10.0.0.1 ~<a b>~etcd ~ &~'~é~add to /etc/a~<!-- quorate: run -->";

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn draft_loses_no_word_of_a_page(
        pieces in prop::collection::vec(select(Vec::from_iter(PIECES.split('~'))), 0..40),
    ) {
        let (old, new) = (pieces.concat(), drafted("p.md", &pieces.concat()));
        let mut written = new.chars();
        prop_assert!(old.chars().filter(|c| !c.is_whitespace()).all(|c| written.any(|it| it == c)));
    }
}

#[test]
fn block_runs_on_its_node_and_not_on_the_target() {
    let added = comments("Run this on node2 to allow SSH into node1:|```sh|ssh-copy-id node1|```");
    assert!(added.ends_with("ssh = true; run node=node2;"), "{added}");
}
