//! What a draft knows about the programs that tutorials use.

use crate::document::Step;
use crate::document::directives::editors;
use crate::document::syntax::{self, Command, program};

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
/// The package managers of other systems.
const FOREIGN: &str = "apk brew choco dnf pacman rpm snap winget yum zypper";
const CONTAINERS: &str = "docker docker-compose helm incus kubectl lxc multipass podman vagrant";
/// These programs wait for keys.
const EDITORS: &str = "cfdisk editor emacs htop less more nano nmtui \
    nvim top vi vim visudo watch";
/// A line that starts with one of these programs is a command, unless its shape says otherwise.
const COMMON: &str = "addgroup adduser apt apt-cache apt-get awk bash blkid cargo cat cd chgrp \
    chmod chown cp crontab curl dd df diff dmesg dpkg du echo export find firewall-cmd getent gpg \
    grep groupadd gzip head hostnamectl ip journalctl kill ln ls lsblk lsmod lsof make mkdir \
    modprobe mount mv nmcli npm ping pip pip3 printf ps rm rmdir sed sh ss su sysctl systemctl \
    tail tar tee touch umount uname unzip useradd userdel usermod whoami";

/// Whether a list with spaces has this word.
pub(super) fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it == word)
}

/// What a call does, if that matters for its directive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Install,
    /// It needs another system than Debian.
    Foreign,
    Containers,
    Download,
    /// It shuts the machine down.
    Power,
    Interactive,
    /// It asks for a password, and then goes on by itself.
    Password,
    Server,
    Other,
}

pub(super) fn kind(words: &[String]) -> Kind {
    let (name, arguments) = program(words);
    let first = arguments.first().map_or("", String::as_str);
    let has_argument = |list: &str| arguments.iter().any(|argument| has(list, argument));
    let serves = has(SERVERS, name)
        || (name.ends_with("-server") && !has("start stop status", first))
        || (has("server serve agent", first)
            && !is_common(name)
            && arguments.get(1).is_none_or(|next| next.starts_with('-')))
        || has_argument("http.server")
        || (has("tail journalctl", name) && has_argument("-f"));
    // Only alone does `-v` ask for the version.
    let returns =
        has_argument(RETURNING) || arguments == ["-v"] || (name == "haproxy" && has_argument("-c"));
    let is_apt = has("apt apt-get aptitude", name);

    if is_apt && has_argument("install") {
        Kind::Install
    } else if has(FOREIGN, name) {
        Kind::Foreign
    } else if has(CONTAINERS, name) {
        Kind::Containers
    } else if name == "add-apt-repository"
        || (has("go cargo pip pip3 pipx npm gem", name) && has("install get", first))
        || (has("curl wget git", name) && arguments.iter().any(|word| is_public_address(word)))
    {
        Kind::Download
    } else if editors::edited_file(words).is_some()
        || (has(EDITORS, name) && !has_argument("-b -c --version"))
        || (has("mysql mariadb psql redis-cli python3 sqlite3", name) && arguments.is_empty())
        || (name == "dpkg-reconfigure" && !has_argument("-f -fnoninteractive"))
        || (name == "crontab" && has_argument("-e"))
        || (name == "systemctl" && first == "edit")
    {
        Kind::Interactive
    } else if (has("mysql mariadb", name) && has_argument("-p"))
        || (has("passwd kinit kpasswd krb5_newrealm", name) && !first.starts_with('-'))
        || name == "mysql_secure_installation"
    {
        Kind::Password
    } else if has("reboot poweroff shutdown", name) || (name == "systemctl" && first == "reboot") {
        Kind::Power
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
    let (name, _) = program(words);
    if has("apt apt-get aptitude", name) {
        return syntax::installed_packages(words).collect();
    }
    // A program in the current directory is the reader's own build.
    let is_own = words.iter().any(|word| word.strip_prefix("./") == Some(name));
    let found = PACKAGES.iter().find(|(_, programs)| has(programs, name) && !is_own);
    Vec::from_iter(found.map(|(package, _)| *package))
}

/// Whether a command opens a file in an editor.
pub(super) fn opens_editor(step: &Step) -> bool {
    Command::of(&step.command).calls().any(|words| editors::edited_file(words).is_some())
}

/// Whether most tutorials may use this program.
pub(super) fn is_common(name: &str) -> bool {
    [COMMON, FOREIGN, CONTAINERS, EDITORS].iter().any(|list| has(list, name))
}

/// Whether these words start a program that this module knows.
pub(super) fn is_known(words: &[String]) -> bool {
    !packages(words).is_empty() || has(SERVERS, program(words).0)
}
