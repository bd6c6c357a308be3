//! Tests the comments that a draft proposes.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::drafted;
use crate::chapter::page;

/// The comments for a page, in which `|` is a line break. The page must be valid with them.
fn comments(text: &str) -> String {
    let text = text.replace('|', "\n");
    let new = drafted("p.md", &text);
    page::read("p.md", &new, &|_| Ok(String::new())).unwrap_or_else(|it| panic!("{it:?}\n{new}"));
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
