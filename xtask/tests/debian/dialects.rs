//! Writes awkward values with the kind `setting`, and lets each program read them back.

use serde_json::json;

use crate::debian::support::Nodes;

const PACKAGES: [&str; 7] = [
    "openssh-server",
    "postgresql-17",
    "mariadb-client-core",
    "redis-server",
    "php-cli",
    "postfix",
    "dnsmasq-base",
];

/// A value consists of these. None has a meaning of its own for `setting`, as `$NAME` has.
const PIECES: [&str; 30] = [
    "a", "B", "7", ".5", " b", " #c", "#", " ;d", ";", "=", "'e", "\"f", "\\n", "\\z", "$1", "$.",
    "`-", "&", "|", "(", ")", "{", "!", "~", "*", "/", "-", ":", "é", " on ",
];

struct Program {
    file: &'static str,
    section: &'static str,
    key: &'static str,
    /// The lines that the file may have before.
    old: &'static [&'static str],
    /// Prints the value in the file `$f`, which is in the current directory.
    read: &'static str,
}

const PROGRAMS: [Program; 8] = [
    Program {
        file: "sshd_config",
        section: "",
        key: "Banner",
        old: &["banner /a # why", "Banner \"/a b\"\nBanner /c"],
        read: "sshd -G -f $f | sed -n 's/^banner //p'",
    },
    Program {
        file: "envvars",
        section: "",
        key: "A",
        old: &["export A=a # why", "A='a'", "A=\"a\nb\""],
        read: "(. $f; printf '%s\\n' \"$A\")",
    },
    Program {
        file: "a.service",
        section: "Unit",
        key: "Description",
        old: &["Description=a \\\n b", "Description=a\nDescription=b # c"],
        read: "cp $f /run/systemd/system/t$n.target; systemctl show -P Description t$n.target",
    },
    Program {
        file: "postgresql.conf",
        section: "",
        key: "archive_command",
        old: &["archive_command a#why", "archive_command = 'a'\nARCHIVE_COMMAND = 'b' # why"],
        read: "/usr/lib/postgresql/17/bin/postgres -C archive_command -D . 2>/dev/null",
    },
    Program {
        file: "my.cnf",
        section: "client",
        key: "init_command",
        old: &["init-command = a # why", "init_command='a'"],
        read: "mariadb --defaults-file=$f --print-defaults |
            sed -n 's/^--init.command=//; s/ $//p'",
    },
    Program {
        file: "redis.conf",
        section: "",
        key: "masterauth",
        old: &["masterauth 'a'", "masterauth a\nmasterauth \"b\""],
        read: "redis-server $f --port 0 --unixsocket s --hz 500 >log &
            while [ ! -S s ] && [ -e /proc/$!/exe ]; do sleep 0.01; done
            redis-cli -s s config get masterauth | tail -1; kill -9 $!",
    },
    Program {
        file: "php.ini",
        section: "PHP",
        key: "user_agent",
        old: &["user_agent = a;why", "user_agent = \"a\nb\"", "user_agent='a'"],
        read: r#"/usr/bin/php8.* -c $f -r 'echo ini_get("user_agent"), "\n";'"#,
    },
    Program {
        file: "main.cf",
        section: "",
        key: "smtpd_banner",
        old: &["smtpd_banner = a,\n# why\n  b", "smtpd_banner = \"a\" # b"],
        read: "touch -d yesterday $f master.cf; postconf -c . -xh smtpd_banner 2>/dev/null",
    },
];

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_programs_read_back_the_values_of_settings() {
    let count: usize = std::env::var("QUORATE_VALUES").map_or(30, |text| text.parse().unwrap());
    let node = Nodes::with_packages(&PACKAGES);
    // To unpack the programs is much quicker than to set up their services.
    node.sh(&format!(
        "apt-get install -qq --no-install-recommends --print-uris {} |
        grep -v 'llvm\\|libz3\\|perl\\|locales' |
        sed \"s/^'[a-z]*://; s/'.*//; s/%2b/+/g; s/%7e/~/g; s/%25/%/g\" |
        while read deb; do dpkg-deb --fsys-tarfile $deb | tar -xC / --keep-directory-symlink; done",
        PACKAGES.join(" ")
    ));
    let mut seed = 56_u64;
    let mut below = |limit: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % limit
    };
    let mut wrong = Vec::new();
    for Program { file, section, key, old, read } in PROGRAMS {
        let header = if section.is_empty() { String::new() } else { format!("[{section}]\n") };
        let mut files = Vec::new();
        let mut settings = Vec::new();
        let mut values = Vec::new();
        for n in 1..=count {
            let middle: String = (0..=below(4)).map(|_| PIECES[below(PIECES.len())]).collect();
            let start = if key == "Banner" { "/" } else { ["x", "1", "-"][below(3)] };
            let value = format!("{start}{middle}").replace("  ", " ").trim_end().to_owned();
            // To Postfix, digits are a name too.
            let value = if file == "main.cf" { value.replace("$1", "1") } else { value };
            let path = format!("/srv/{n}/{file}");
            let line = old.get(below(old.len() + 1)).unwrap_or(&"");
            files.push(json!({"name": path, "content": format!("{header}{line}\n")}));
            settings.push(
                json!({"name": path, "file": path, "section": section, "key": key, "value": value}),
            );
            values.push(value);
        }
        node.sh(&format!("cd /srv; mkdir -p $(seq {count})"));
        for resources in [json!({"file": files}), json!({"setting": settings})] {
            let run = node.run_once("", &json!({"graph": "g", "resources": resources}).to_string());
            assert_eq!(run.status, 0, "{}", run.output);
        }
        let one = format!("cd /srv/$n; f=$PWD/{file}; {{ {read}; }} 2>&1 | tr -d '\\n'; echo");
        let found = node.sh(&format!("for n in $(seq {count}); do {one}; done"));
        assert_eq!(found.split('\n').count(), count);
        let pairs = values.iter().zip(found.split('\n')).filter(|(value, found)| value != found);
        wrong.extend(pairs.map(|(value, found)| format!("{file}: {value} is read as {found}")));
    }
    let switch = "setting: [{name: bogus-priv, file: /srv/dnsmasq.conf, value: ''}]";
    node.run_once("", &format!("graph: g\nresources: {{{switch}}}"));
    let judged = node.try_sh("dnsmasq --test --conf-file=/srv/dnsmasq.conf");
    assert!(wrong.is_empty() && judged.status == 0, "{}\n{}", wrong.join("\n"), judged.output);
}
