//! What a draft knows about the programs that tutorials use.

use crate::document::marks::editors;
use crate::document::syntax::program;

/// Packages of Debian, each with the programs that tutorials start.
const PACKAGES: [(&str, &str); 43] = [
    ("apache2", "apache2ctl a2enmod a2ensite"),
    ("bind9-dnsutils", "dig nslookup"),
    ("chrony", "chronyd chronyc"),
    ("corosync", "corosync corosync-keygen corosync-cmapctl"),
    ("dnsmasq", "dnsmasq"),
    ("etcd-client", "etcdctl"),
    ("etcd-server", "etcd"),
    ("gdb", "gdb"),
    ("ghc", "ghci"),
    ("git", "git"),
    ("glusterfs-server", "gluster glusterd"),
    ("haproxy", "haproxy"),
    ("iperf3", "iperf3"),
    ("iptables", "iptables ip6tables iptables-save iptables-restore"),
    ("jq", "jq"),
    ("keepalived", "keepalived"),
    ("mariadb-server", "mariadb mariadbd mysql mysqld"),
    ("memcached", "memcached"),
    ("mosquitto", "mosquitto mosquitto_passwd"),
    ("mosquitto-clients", "mosquitto_pub mosquitto_sub"),
    ("nats-server", "nats-server"),
    ("nebula", "nebula nebula-cert"),
    ("net-tools", "ifconfig netstat route"),
    ("netcat-openbsd", "nc"),
    ("nftables", "nft"),
    ("nginx", "nginx"),
    ("nix-bin", "nix"),
    ("openssh-client", "ssh scp ssh-keygen ssh-copy-id"),
    ("openssl", "openssl"),
    ("postgresql", "psql createdb createuser pg_basebackup pg_ctlcluster"),
    ("prometheus", "prometheus"),
    ("python3", "python3"),
    ("rabbitmq-server", "rabbitmq-server rabbitmqctl"),
    ("redis-sentinel", "redis-sentinel"),
    ("redis-server", "redis-server redis-cli"),
    ("rsync", "rsync"),
    ("ruby", "irb"),
    ("socat", "socat"),
    ("sqlite3", "sqlite3"),
    ("ufw", "ufw"),
    ("valkey-server", "valkey-server valkey-cli"),
    ("wget", "wget"),
    ("wireguard-tools", "wg wg-quick"),
];

/// Programs that keep running, besides those whose name or first argument says so.
const SERVERS: &str = "etcd haproxy mariadbd memcached mosquitto mosquitto_sub mysqld nebula \
    postgres prometheus redis-sentinel rqlited valkey-sentinel";
/// With one of these arguments, a server returns.
const RETURNING: &str = "-h --help -V --version -d --daemon --daemonize -detached --signal";
const INSTALLERS: &str =
    "apt apt-get aptitude add-apt-repository apt-key dnf yum zypper apk pacman";
const DOWNLOADERS: &str = "docker docker-compose podman brew snap helm kubectl vagrant multipass \
    pip pip3 pipx npm gem";
const EDITORS: &str = "vi vim nano emacs editor less more top watch";

/// Whether a list with spaces has this word.
pub(super) fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it == word)
}

/// What a call does, if that matters for its mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Install,
    Download,
    Interactive,
    Server,
    Other,
}

pub(super) fn kind(words: &[String]) -> Kind {
    let (name, arguments) = program(words);
    let first = arguments.first().map_or("", String::as_str);
    let serves = has(SERVERS, name)
        || name.ends_with("-server")
        || has("server serve agent daemon", first)
        || arguments.iter().any(|it| it == "http.server")
        || (has("tail journalctl", name) && arguments.iter().any(|it| it == "-f"));
    // Only alone does `-v` ask for the version.
    let returns = arguments.iter().any(|it| has(RETURNING, it)) || arguments == ["-v"];
    if has(INSTALLERS, name) {
        Kind::Install
    } else if has(DOWNLOADERS, name)
        || (has("go cargo", name) && has("install get", first))
        || (has("curl wget git", name) && arguments.iter().any(|it| is_public_address(it)))
    {
        Kind::Download
    } else if editors::edited_file(words).is_some()
        || has(EDITORS, name)
        || (has("mysql mariadb psql redis-cli python3 sqlite3", name) && arguments.is_empty())
    {
        Kind::Interactive
    } else if serves && !returns {
        Kind::Server
    } else {
        Kind::Other
    }
}

fn is_public_address(word: &str) -> bool {
    let url = url::Url::parse(word.trim_matches(['"', '\''])).ok();
    let is_own = |name: &str| {
        name.split('.').any(|part| has("example test local localhost lan internal", part))
    };
    url.as_ref().and_then(url::Url::domain).is_some_and(|name| name.contains('.') && !is_own(name))
}

/// The packages that a call installs with apt, or the one that has its program.
pub(super) fn packages(words: &[String]) -> Vec<&str> {
    let (name, arguments) = program(words);
    if has("apt apt-get aptitude", name) {
        let names = arguments.iter().skip_while(|it| *it != "install").skip(1);
        return names.filter(|it| lab::package_name(it).is_ok()).map(String::as_str).collect();
    }
    // A program in the current directory is the reader's own build.
    let is_own = words.iter().any(|word| word.strip_prefix("./") == Some(name));
    let found = PACKAGES.iter().find(|(_, programs)| has(programs, name) && !is_own);
    Vec::from_iter(found.map(|(package, _)| *package))
}

/// The file that a call opens in an editor.
pub(super) fn edited_file(words: &[String]) -> Option<&String> {
    editors::edited_file(words).filter(|path| path.starts_with('/'))
}

/// Whether these words start a program that this module knows.
pub(super) fn is_known(words: &[String]) -> bool {
    !packages(words).is_empty() || has(SERVERS, program(words).0)
}
