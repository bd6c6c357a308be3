//! Tests what is on a node: packages, images, files, rights and systemd.

use crate::books::support::{Book, assert_has, run};

/// Checks a page with further keys in its header, and returns the report.
fn check_page(page: &str, keys: &str, flags: &str, code: i32) -> String {
    let book = Book::empty("page");
    book.write("page.md", page.replacen("quorate:", &format!("quorate: {keys}"), 1));
    book.run(&format!("check {flags} page.md"), code)
}

#[test]
#[ignore = "needs a container engine"]
fn engine_node_owns_its_hosts_file_and_knows_its_full_name() {
    check_page(include_str!("pages/own-hosts.md"), "", "", 0);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_node_with_systemd_owns_its_hosts_file() {
    check_page(include_str!("pages/own-hosts.md"), "systemd = true,", "--allow-systemd", 0);
}

/// Checks `addresses.md` twice at the same time.
fn check_addresses(keys: &str, flags: &str) {
    let book = Book::empty("page");
    let page =
        include_str!("pages/addresses.md").replacen("quorate:", &format!("quorate: {keys}"), 1);
    book.write("one.md", &page);
    book.write("two.md", &page);

    let said = book.shell(&format!("quorate-book check --jobs 2 {flags} .")).output().unwrap();
    let notes = String::from_utf8_lossy(&said.stderr);
    if lab::has_own_switches().unwrap() {
        assert!(said.status.success(), "{}{notes}", String::from_utf8_lossy(&said.stdout));
        assert!(!notes.contains("translated"), "{notes}");
    } else {
        assert_has(&notes, &["one.md:1: the nodes cannot have the addresses", "needs Docker"]);
    }
}

#[test]
#[ignore = "needs a container engine"]
fn engine_nodes_have_the_addresses_of_their_page() {
    check_addresses("", "");
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_nodes_with_systemd_have_the_addresses_of_their_page() {
    check_addresses("systemd = true,", "--allow-systemd");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_page_gets_its_directory_without_ignored_files() {
    let book = Book::empty("page");
    let script = "git init -q; mkdir -p docs examples/out; echo out >.gitignore
        echo secret >examples/out/key; echo 'echo open' >examples/shop; chmod +x examples/shop";
    run(&mut book.shell(script), 0);
    let page = "<!-- quorate: -->\n```console\n$ ls -A examples; examples/shop\nshop\nopen\n```\n";
    book.write("docs/page.md", page);
    book.write(".quorate-book.toml", "directory = '.'");
    book.run("check docs", 0);

    book.write(".quorate-book.toml", "directory = 'examples'");
    book.write("examples/shop", "echo closed");
    assert_has(&book.run("check docs", 1), &["+ closed"]);

    std::os::unix::fs::symlink("/etc/passwd", book.path("examples/users")).unwrap();
    assert_has(&book.run("check docs", 1), &["docs/page.md:1", "users: leads out of"]);
    book.write(".quorate-book.toml", "directory = 'none'");
    assert_has(&book.run("check docs", 4), &["none is no directory"]);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_nodes_have_ssh_with_their_own_host_keys() {
    let page = include_str!("pages/ssh.md");
    check_page(page, "", "", 0);
    check_page(page, "systemd = true,", "--allow-systemd", 0);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_net_admin_needs_consent_and_cuts_stop_multicast() {
    let page = include_str!("pages/multicast.md");
    let flags = "--allow-systemd --allow-net-admin";
    assert_has(&check_page(page, "", "", 2), &[flags]);
    assert_has(&check_page(page, "", "--allow-systemd", 2), &["pass --allow-net-admin"]);
    check_page(page, "", flags, 0);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_root_has_usual_rights_and_files_arrive_unchanged() {
    let body = "<!-- quorate: file=bytes to=/srv/bytes mode=750 user=nobody hide -->\n\
        ```console\n$ stat -c '%a %U' /srv/bytes\n750 nobody\n\
        $ sha256sum </srv/bytes | cut -c -16\n\
        40aff2e9d2d8922e\n$ sudo -u nobody id -un\nnobody\n$ ping -c 1 db >/dev/null\n```\n\
        <!-- quorate: event partition web --from db -->\n\
        ```console\n$ ping -c 1 -W 1 db >/dev/null 2>&1 || echo cut\ncut\n```\n\
        <!-- quorate: picture\n$ hostname | tr a-z A-Z\nweb -> db\n-->\n";
    let book = Book::new("rights", "nodes = ['web', 'db']", body);
    book.write("src/bytes", (0..=255).collect::<Vec<u8>>());
    book.run("accept --yes", 0);
    assert_has(&book.read(&book.file()), &["750 nobody\n", "40aff2e9d2d8922e\n", "\ncut\n"]);
    assert_has(&book.page(), &[">WEB<", ">DB<"]);

    std::fs::remove_file(book.path("src/bytes")).unwrap();
    std::os::unix::fs::symlink("/etc/passwd", book.path("src/bytes")).unwrap();
    assert_has(&book.run("check", 1), &["src/rights.md:3", "bytes leads out of"]);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_changed_package_image_or_file_is_checked_again() {
    const PACK: &str = "mkdir -p p/DEBIAN p/srv; echo $WORD >p/srv/word; chmod -R a+rX p
        printf 'Package: app\\nVersion: 1\\nArchitecture: all\\nMaintainer: a\\nDescription: a\\n' \
        >p/DEBIAN/control; dpkg-deb --build p app.deb";
    // The image holds only this machine's shell and `cat`, so no registry is needed.
    const IMAGE: &str = "mkdir -p i/srv i/root i/tmp; echo $WORD >i/srv/word
        for p in /bin/sh /bin/cat /bin/sleep; do
            cp --parents -L $p $(ldd $p | grep -o '/[^ ]*') i
        done
        tar -C i -c . | docker import - $TAG";
    const FILE: &str = "echo $WORD >word";
    let tag = format!("quorate-test-book:{}", std::process::id());
    let show = "```console\n$ cat /srv/word\nold\n```\n";
    let copy = format!("<!-- quorate: file=../word to=/srv/word hide -->\n{show}");
    for (header, body, make) in [
        ("packages = ['../app.deb']".to_owned(), show, PACK),
        (format!("image = '{tag}'"), show, IMAGE),
        ("nodes = 1".to_owned(), &copy, FILE),
    ] {
        let book = Book::new("inputs", &header, body);
        run(book.shell(make).env("WORD", "old").env("TAG", &tag), 0);
        book.run("accept --yes", 0);
        // In CI, there is no cache.
        let check = |code| run(book.shell("quorate-book check").env_remove("CI"), code);
        check(0);
        run(book.shell(make).env("WORD", "new").env("TAG", &tag), 0);
        assert_has(&check(1), &["old", "new"]);
    }
    run(std::process::Command::new("docker").args(["rmi", &tag]), 0);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_misspelt_package_is_reported_with_the_header() {
    let book = Book::new("misspelt", "packages = ['jqq']", "```console\n$ true\n```\n");
    assert_has(&book.run("accept --yes", 3), &["src/misspelt.md:1", "jqq"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_systemd_needs_consent_and_starts_services_after_a_power_cut() {
    let body = "<!-- quorate: file=app.service to=/etc/systemd/system/app.service hide -->\n\
        <!-- quorate: run timeout=60s -->\n\
        ```console\n$ systemctl --quiet enable --now app && sync -f /etc\n```\n\
        <!-- quorate: event kill h1 -->\n<!-- quorate: event start h1 -->\n\
        <!-- quorate: run eventually=60s -->\n\
        ```console\n$ systemctl is-active app\nactive\n```\n";
    let book = Book::new("systemd", "systemd = true, timeout = '4m'", body);
    book.write(
        "src/app.service",
        "[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n",
    );
    let refused = book.shell("quorate-book accept --yes").output().unwrap();
    assert!(!refused.status.success());
    assert_has(&String::from_utf8_lossy(&refused.stderr), &["--allow-systemd"]);
    assert!(!book.path("verified").exists());
    book.run("accept --yes --allow-systemd", 0);
    assert_has(&book.read(&book.file()), &["\nactive\n"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_node_behaves_like_a_debian_server() {
    check_page(include_str!("pages/server.md"), "", "", 0);
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_book_is_the_same_whichever_node_is_elected() {
    let book = Book::new("elected", "", "");
    book.write(&book.file(), include_str!("pages/elected.md"));
    book.run("accept --yes", 0);
    let (record, page) = (book.read("verified/elected.json"), book.page());
    assert_has(&page, &["The leader loses power.", ">the follower", "all remaining nodes"]);

    book.run("accept --yes --fresh --value '<winner>=c' --value '<loser>=a'", 0);
    assert_eq!(book.read("verified/elected.json"), record);
    assert_eq!(book.page(), page);
}
