//! Tests the comments that a draft proposes.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::Texts;
use super::site::Site;
use crate::document::directives;

fn no_file(_: &str) -> std::io::Result<String> {
    Err(std::io::ErrorKind::NotFound.into())
}

fn drafted(path: &str, text: &str) -> String {
    let texts = Texts::from([(path.to_owned(), text.to_owned())]);
    super::drafted(&texts, Site::default(), &no_file, false)
        .unwrap()
        .new
        .remove(path)
        .unwrap_or(text.to_owned())
}

/// The comments for a page, in which `|` is a line break. The page must be valid with them.
fn comments(text: &str) -> String {
    let text = text.replace('|', "\n");
    let new = drafted("p.md", &text);
    directives::read("p.md", &new, &|_| Ok(String::new()))
        .unwrap_or_else(|it| panic!("{it:?}\n{new}"));
    assert_eq!(drafted("p.md", &new), new, "a second draft adds nothing");
    let added = new.lines().filter(|line| !text.lines().any(|old| old == *line));
    Vec::from_iter(added).join(" ").replace("<!-- quorate: ", "").replace(" -->", ";")
}

/// The open questions for such a page.
fn questions(text: &str) -> String {
    let texts = Texts::from([("p.md".to_owned(), text.replace('|', "\n"))]);
    super::drafted(&texts, Site::default(), &no_file, false).unwrap().questions.join("\n")
}

/// The directives for a page that has one node.
fn marks_for_one_node(text: &str) -> String {
    let found = comments(&format!("```sh|true|```|# Next|{text}"));
    let (header, marks) = found.split_once(';').unwrap();
    assert!(header.starts_with("nodes = [\"node1\"]"), "{header}");
    marks.trim().to_owned()
}

#[test]
fn block_that_shows_a_file_of_the_project_is_settled() {
    assert_eq!(questions("<!-- quorate: -->|<!-- quorate: file=a to=/a -->|```|port 1|```"), "");
}

#[test]
fn draft_follows_prompts_comments_and_instructions() {
    for (text, expected) in [
        (
            "```console|root@web:~# apt install -y nginx|```|```|root@db.test:~# psql -l|```",
            r#"nodes = ["web", "db"] packages = ["nginx", "postgresql"] hosts = {
            "db.test" = "db" }; run;"#,
        ),
        (
            "On each node, run:|```sh|etcd --peer <node2-ip>|```|Then, on node 1:|```sh|a|```",
            r#"nodes = ["node1", "node2"] packages = ["etcd-server"] values = {
            "<node2-ip>" = "${node2.address}" }; run node=all bg=etcd-1;
            skip "must this block wait for the server? (run node=node1)";"#,
        ),
        (
            "```|up: [mq@node2,mq@node1] 2001:db8::1|```|```sh|# on mq2|a|```|```sh|# on mq1|b|```",
            r#"nodes = ["mq1", "mq2"];
            skip "what should a check do with this block?";"#,
        ),
        ("```sh|# on web|a|# on db|b|# on error|c|```", r#"nodes = ["web", "db"];"#),
        (
            "On the primary (10.0.0.5):||    # ls a||On the standby, add to `/etc/a`:|```|b|```",
            r#"nodes = ["primary", "standby"], hosts = { "10.0.0.5" = "primary" };
            run node=primary prompt='# '; file to=/etc/a append node=standby;"#,
        ),
        (
            "On db1:|```sh|a|```|The shop now runs on db2.|```|ls|```",
            r#"nodes = ["db1", "db2"]; run node=db1;
            skip "which node is this block for?";"#,
        ),
    ] {
        assert_eq!(comments(text), Vec::from_iter(expected.split_whitespace()).join(" "));
    }
}

#[test]
fn draft_finds_sessions_and_outputs() {
    for (text, expected) in [
        ("Start `calc -q`.|```|calc> 1|1|```", "run into='calc -q' prompt='calc> ';"),
        ("```sh|$ calc|calc> 1|```|```|calc> 2|```", "run prompt='calc> '; run prompt='calc> ';"),
        ("```command|sudo mkdir /a|```", "run;"),
        ("Edit the file `/etc/a`:|```command|sudo nano /etc/a|```", "skip \"it is interactive\";"),
        ("```sh|shop list|```|It prints:|```|tea|```|```|ls tea|```", "output; run;"),
        ("```sh|shop [OPTIONS]|```", "skip \"it only shows the syntax\";"),
        ("```sh|curl -O https://get.shop.io/a|```", "skip \"it needs the internet\";"),
        ("```sh|sudo dnf install shop|```", "skip \"it is not for Debian\";"),
        ("```sh|shop join a|shop members|```", ""),
        ("```mysql|use a|```|```mysql|b;|```", "run into=mysql session; run into=mysql session;"),
        ("```sh|vim /etc/a|shop reload|```", "skip \"it is interactive\";"),
        ("Check the files on the data2 volume:|```sh|a|```", ""),
        ("On all my servers, like host2:|```sh|a|```", ""),
    ] {
        assert_eq!(marks_for_one_node(text), expected, "{text}");
    }
}

#[test]
fn block_is_saved_only_where_and_how_the_page_says() {
    for (text, expected) in [
        ("Create `/etc/a.conf`, and change the port:|```|port 1|```", "file to=/etc/a.conf;"),
        ("Save this as `a.yml`:|```yaml|b: 1|```", "file to=/root/a.yml;"),
        ("Add this line to `/etc/a`:|```|b|```", "file to=/etc/a append;"),
        ("In `/etc/a`, change the port:|```|port = 1|```", "file to=/etc/a replace;"),
        ("```|# vi /etc/a|#!/bin/sh|b|```", "file to=/etc/a;"),
        ("Add a host:|```|# vi /etc/hosts|::1 a|```", "file to=/etc/hosts append;"),
        ("Edit `/etc/a`. Create a record for `shop.test`:|```|@ IN A 10.0.0.1|```", ""),
        ("Create `/etc/a`, with the options of `/etc/b`:|```|c|```", ""),
        ("Create a group, and name it in `/etc/a`:|```|AllowGroups b|```", ""),
        ("Add this to the top of `/etc/a`:|```|b|```", ""),
        ("Add this to `/etc/a`:|```|b|...|c|```", ""),
        ("It reads `/etc/a`. Add these records to your zone:|```|b|```", ""),
        ("Add to `a.conf`:|```|b|```", ""),
        ("Add to `/etc/c/*`:|```ini|d|```", ""),
    ] {
        let question = "skip \"what should a check do with this block?\";";
        assert_eq!(marks_for_one_node(text).replace(question, ""), expected, "{text}");
    }
}

#[test]
fn configuration_never_runs_as_a_command() {
    for body in [
        "zone \"shop.test\" {|    type master;|};",
        "[main]|gpgcheck=1",
        "port = 80",
        "net.ipv4.ip_forward=1",
        "PermitRootLogin no",
        "server:|  port: 80",
        "listen 80;",
        "ls -a|Total: 4",
        "# /etc/redis.conf on primary|port 6380|appendonly yes",
    ] {
        for language in ["", "bash"] {
            let marks = marks_for_one_node(&format!("```{language}|{body}|```"));
            assert_eq!(marks, "skip \"what should a check do with this block?\";", "{body}");
        }
    }
    let marks = marks_for_one_node("It needs these lines:|```bash|bind 0.0.0.0|```");
    assert!(marks.starts_with("skip"), "{marks}");
}

#[test]
fn options_of_a_directive_are_no_commands() {
    let text = "```{terminal}|:copy:|:user:|echo a \\|  b||a b|```|\
                ```{code-block} bash|:caption: List it||ls|```|\
                ```{terminal}|:input: pwd|/root|```|\
                Create `/etc/a`:|```{code-block} ini|:linenos:||b|```";
    let page =
        directives::read("p.md", &drafted("p.md", &text.replace('|', "\n")), &no_file).unwrap();
    let steps = page.blocks.iter().filter_map(|block| block.console()).flat_map(|run| &run.steps);
    let steps = Vec::from_iter(steps.map(|step| (step.command.as_str(), step.expected.join("|"))));
    let expected = [("echo a \\\n  b", "a b"), ("ls", ""), ("pwd", "/root")];
    assert_eq!(steps, expected.map(|(command, output)| (command, output.to_owned())));
    assert_eq!(page.blocks[3].frame.body, ["b"]);
}

#[test]
fn other_blocks_are_listed_with_the_marks_to_choose_from() {
    for (text, expected) in [
        ("```sh|a|```|See `/etc/a`:|```|b c|```", "p.md:5: `b c`: what|file to=/etc/a [append"),
        ("On db1:|```sh|a|```|# Later|Ask db2:|```|ls|```", "which node|run node=db1|db2|all"),
        ("```sh|a|```|```sql|b;|```", "which client|run into=mysql"),
        ("```sh|etcd|```|```sh|etcdctl get a|```", "wait|run eventually"),
        ("```sh|a <token>|```", "what is <token>|values ="),
        ("```sh|a|# => 1|```", "not compared"),
        ("```sh|a@web:~$ a|a@db:~$ a|```|```sh|a@localhost:~$ b|```", "`b`: which node"),
        ("On each node:|```sh|a|```", "how many machines"),
    ] {
        let found = questions(text);
        assert!(expected.split('|').all(|part| found.contains(part)), "{text}\n{found}");
    }
}

#[test]
fn open_question_keeps_its_block_from_running() {
    let start = "On db1:|```sh|true|```|On db2:|```sh|true|```|# Later|";
    for (text, expected) in [
        ("```sh|rm -rf /srv/db|```", r#"skip "which node is this block for?";"#),
        ("```sh|ssh db1 true|```", "ssh = true"),
        ("```sh|export A=1|```|On db1:|```sh|b ${A}|```", "the block that sets A run?"),
        ("On db1:|```sh|a 10.0.0.7|b 10.0.0.8|```", "have 10.0.0.7 or 10.0.0.8?"),
        ("```mysql|b;|```", r#"for? (run into=mysql)";"#),
        ("On db2:|```sh|a <token>|```", r#"skip "what is token? (run node=db2)";"#),
        ("```sh|a|```|It prints:|```|b|```", r#"before this one run? (output)";"#),
    ] {
        let text = format!("{start}{text}");
        let found = comments(&text);
        assert!(found.contains(expected), "{found}");

        let page =
            directives::read("p.md", &drafted("p.md", &text.replace('|', "\n")), &no_file).unwrap();
        assert_eq!(
            page.blocks.iter().filter(|block| !block.action.never_runs()).count(),
            2,
            "{text}"
        );
    }
}

#[test]
fn every_block_gets_a_mark_or_its_question() {
    for (text, question) in [
        ("Create it:||    CREATE DATABASE shop;", "which client gets this block?"),
        ("Connect:||    \\c shop", "which client gets this block?"),
        ("It has:||    ...|    port = 1", "what should a check do with this block?"),
        ("Add a record:|```|@ IN A 10.0.0.1|```", "what should a check do with this block?"),
        ("Allow it:||    sudo ufw allow from db_private_ip_address", "what is db_private_ip_"),
        ("Add to `/etc/a`:|```|peer PEER_IP|```", "what is PEER_IP? (file to=/etc/a append)"),
    ] {
        let marks = marks_for_one_node(text);
        assert!(marks.starts_with(&format!("skip \"{question}")), "{text}: {marks}");
    }
    assert_eq!(marks_for_one_node("```sh|MY_IP=a|shop --bind_ip $MY_IP '{{ my_ip }}'|```"), "");
}

#[test]
fn name_that_ends_with_a_role_is_a_node() {
    let added = comments("On **db-master**, run:|```sh|a|```|On **db-replica**, run:|```sh|b|```");
    assert!(added.ends_with("run node=db-master; run node=db-replica;"), "{added}");
}

#[test]
fn table_of_names_and_addresses_gives_the_nodes() {
    let text = "|Name|Address|\n|-|-|\n|infra0|10.0.1.10|\n|infra1|10.0.1.11|\n\n```sh\na\n```\n";
    let page = directives::read("p.md", &drafted("p.md", text), &no_file).unwrap();
    assert_eq!(page.header.names, ["infra0", "infra1"]);
    assert_eq!(page.header.machines.unwrap().hosts["10.0.1.11"], "infra1");
}

#[test]
fn adding_a_floating_address_is_no_open_question() {
    assert_eq!(marks_for_one_node("```sh|ip address add 192.168.7.100/32 dev eth0|```"), "");
    assert!(marks_for_one_node("```sh|ping -c 1 192.168.7.100|```").contains("does a node have"));
}

#[test]
fn mark_that_the_checker_rejects_is_withdrawn() {
    let prompts = "```console|a@web:~$ ls|```|```console|a@db:~$ ls|a@all:~$ ls|```";
    assert!(comments(prompts).contains("skip \"the prompt names all; add that name"));
    assert!(questions(prompts).contains("the prompt names `all`"));

    let unclosed = "```sh|a|```|```sh|b";
    assert_eq!(comments(unclosed), "");
    assert!(questions(unclosed).contains("p.md gets no comments"));
}

#[test]
fn comments_stand_where_they_change_no_built_page() {
    // `H` is the header, and `M` a directive. `_` is an empty line that comes with it.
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
                .replace('H', "<!-- quorate: nodes = [\"node1\"] -->");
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
    site.programs.add_package("shop");

    let new = super::drafted(&texts, site, &no_file, false).unwrap().new;
    assert!(new["d/.quorate-book.toml"].ends_with("\npackages = [\"shop\"]\n"));
    assert!(new["d/e/b.md"].starts_with("<!-- quorate: nodes = [\"node1\"] -->\n"));

    let read = |path: &str| new.get(path).cloned().map_or_else(|| no_file(path), Ok);
    let header = directives::read("d/a.md", &new["d/a.md"], &read).unwrap().header;
    assert!(header.is_strict);
    assert_eq!(header.machines.unwrap().packages, ["shop", "jq"]);
}

const PIECES: &str = "\n~\n~\n```sh\n~\n```\n~\n# ~    ~- ~> ~$ ~root@é:/# ~on node1~On the client~\
                      10.0.0.1 ~<a b>~etcd ~ &~'~é~add to /etc/a~<!-- quorate: run -->";

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn draft_loses_no_word_and_writes_only_valid_pages(
        pieces in prop::collection::vec(select(Vec::from_iter(PIECES.split('~'))), 0..40),
    ) {
        let (old, new) = (pieces.concat(), drafted("p.md", &pieces.concat()));
        let mut written = new.chars();
        prop_assert!(old.chars().filter(|c| !c.is_whitespace()).all(|c| written.any(|it| it == c)));
        if new != old {
            prop_assert!(directives::read("p.md", &new, &no_file).is_ok(), "{}", new);
        }
    }
}

#[test]
fn block_runs_on_its_node_and_not_on_the_target() {
    let added = comments("Run this on node2 to allow SSH into node1:|```sh|ssh-copy-id node1|```");
    assert!(added.ends_with("ssh = true; run node=node2;"), "{added}");
}
