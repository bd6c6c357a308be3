//! Command-line flags of the etcd process, and the etcd versions that support them. The agent sets
//! flags explicitly instead of relying on etcd's defaults. Some defaults differ between etcd
//! versions, and others could make etcd create a new cluster by accident.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::records::timers::Timers;
use crate::state_folder::StateIdentity;
use crate::tls::{Files, names};

/// How many characters of the instance ID are in a member's name.
const INSTANCE: usize = 8;

/// etcd trims the log in its memory after this many writes, and then keeps this many entries. An
/// entry can be 500 KiB of a deploy. A member that misses more entries gets the whole database.
pub(crate) const LOG_ENTRIES: &str = "250";

/// A version of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    /// The major version.
    pub major: u16,
    /// The minor version.
    pub minor: u16,
    /// The patch version.
    pub patch: u16,
}

/// The oldest etcd that supports learners.
pub const OLDEST: Version = Version { major: 3, minor: 4, patch: 0 };

impl Version {
    /// Parses a version such as `3.4.23`. A suffix such as `-rc.0` is ignored.
    pub fn parse(text: &str) -> Option<Version> {
        let mut parts = text.trim().splitn(3, '.');
        let mut next = || {
            let digits = parts.next()?;
            let end = digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len());
            digits.get(..end)?.parse().ok()
        };
        Some(Version { major: next()?, minor: next()?, patch: next()? })
    }

    /// The major and the minor version, such as `3.5`.
    pub fn series(self) -> String {
        format!("{}.{}", self.major, self.minor)
    }

    /// Whether an etcd of this version can join a cluster. `oldest` is the lowest etcd version in
    /// that cluster.
    ///
    /// A joining etcd must have the same minor version as `oldest`, or the next one. For example,
    /// etcd 3.6 cannot join a 3.4 cluster. [`Version::step_before`] has the exact rules.
    pub fn may_join(self, oldest: Version) -> bool {
        self.step_before(oldest).is_none()
    }

    /// Returns the version to run instead, if etcd cannot go directly from `last` to this version.
    /// For an upgrade, the result is the intermediate version that is needed first. For a
    /// downgrade, etcd must stay on the minor version of `last`, so the result is `3.6` if `last`
    /// is 3.6.4. Returns `None` if a direct upgrade works, or if both versions have the same major
    /// and minor numbers.
    ///
    /// etcd can neither skip a minor version nor downgrade to an earlier one. An upgrade to 3.6
    /// must start from 3.5.26 or later. Otherwise, 3.6 turns promoted voters back into learners
    /// (<https://github.com/etcd-io/etcd/issues/19557>). Before an upgrade to 3.7, all members must
    /// run 3.6.11 or later.
    pub fn step_before(self, last: Version) -> Option<String> {
        const LAST_STEPS: [Version; 2] =
            [Version { major: 3, minor: 5, patch: 26 }, Version { major: 3, minor: 6, patch: 11 }];
        let (has, was) = ((self.major, self.minor), (last.major, last.minor));
        if has == was {
            return None;
        }
        if has < was {
            return Some(format!("{}.{}", was.0, was.1));
        }
        let step = LAST_STEPS.into_iter().find(|one| (one.major, one.minor) == was);
        if let Some(step) = step.filter(|step| last < *step) {
            return Some(format!("{}.{} (at least {step})", was.0, was.1));
        }
        let next = was.1.saturating_add(1);
        (has != (was.0, next)).then(|| format!("{}.{next}", was.0))
    }

    /// Whether this etcd checks permissions inside nested transactions. CVE-2026-33343 and a
    /// related fault were fixed completely in 3.4.44, 3.5.30 and 3.6.11. Only the version number
    /// counts, so a package with a backported fix gets the warning too.
    pub fn enforces_permissions(self) -> bool {
        match (self.major, self.minor) {
            (3, 4) => self.patch >= 44,
            (3, 5) => self.patch >= 30,
            (3, 6) => self.patch >= 11,
            release => release > (3, 6),
        }
    }

    /// Whether this etcd lacks fixes for later ways to bypass permissions than those of
    /// [`Version::enforces_permissions`]. Such an etcd is accepted, but the status names it.
    ///
    /// - Before 3.5.33, 3.6.14 and 3.7.1, a watch can read beyond its key (GHSA-xg4h-6gfc-h4m8).
    /// - Before 3.5.36, a full store does not check permissions, so a reader can delete keys. This
    ///   includes 3.4, which gets no more fixes.
    /// - Before 3.5.37, 3.6.18 and 3.7.5, a permission for one key can cover all later keys.
    ///
    /// The source is <https://github.com/etcd-io/etcd/tree/main/CHANGELOG>.
    pub fn has_known_vulnerability(self) -> bool {
        match (self.major, self.minor) {
            (3, 5) => self.patch < 37,
            (3, 6) => self.patch < 18,
            (3, 7) => self.patch < 5,
            series => series < (3, 5),
        }
    }

    /// Reads the first line that `etcd --version` prints.
    pub fn from_output(output: &str) -> Option<Version> {
        output.lines().find_map(|l| Version::parse(l.strip_prefix("etcd Version: ")?))
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

/// How etcd starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// etcd creates a cluster with one member.
    New,
    /// etcd joins a cluster, or restarts with its data. In this mode, the agent always passes
    /// `--initial-cluster`. Without that flag, an etcd that has lost its data would create a new
    /// cluster.
    Existing,
}

/// The values for the flags of the etcd child process.
#[derive(Clone, Debug)]
pub struct Child<'a> {
    /// The identity of the host.
    pub identity: &'a StateIdentity,
    /// The version of the etcd program.
    pub version: Option<Version>,
    /// Whether etcd creates a new cluster or becomes part of an existing one.
    pub mode: Mode,
    /// Whether etcd itself checks membership changes (`--strict-reconfig-check`). With this check,
    /// etcd rejects a change until all voters have been connected for 5 s. Because of this wait, it
    /// takes 5.8 instead of 1.2 s to grow from one voter to three (etcd 3.4).
    pub strict: bool,
    /// The size limit of etcd's data in bytes.
    pub quota: u64,
    /// The heartbeat interval and election timeout.
    pub timers: Timers,
    /// The absolute path of the data directory.
    pub data_dir: &'a str,
    /// The URLs on which etcd listens for clients. They contain IP addresses, not host names.
    pub listen_client: &'a [String],
    /// The URLs on which etcd accepts connections from other members. These URLs contain IP
    /// addresses, not host names.
    pub listen_peer: &'a [String],
    /// The advertised client URLs.
    pub client: &'a [String],
    /// The advertised peer URLs.
    pub peer: &'a [String],
    /// The certificate files for clients and for members; `None` without TLS.
    pub tls: Option<&'a (Files, Files)>,
    /// The list of revoked certificates, if there is one.
    pub revoked: Option<&'a Path>,
    /// Whether etcd accepts only peers whose certificate marks them as cluster members.
    pub members_only: bool,
}

/// The member name of a host. It must be unique in `--initial-cluster`. etcd has no other use for
/// the name.
pub fn member_name(identity: &StateIdentity) -> String {
    name_of(&identity.hostname, &identity.instance)
}

/// Builds an etcd member name from a host name and the instance ID of the host's state directory.
pub fn name_of(host: &str, instance: &str) -> String {
    format!("{host}-{}", instance.get(..INSTANCE).unwrap_or(instance))
}

/// Extracts the host name from a member name.
pub fn host_of(name: &str) -> &str {
    // A dash separates the host from the instance ID.
    name.len().checked_sub(INSTANCE + 1).and_then(|end| name.get(..end)).unwrap_or(name)
}

/// Whether this member name was generated by a quorate agent.
pub fn is_ours(name: &str) -> bool {
    let tail = name.strip_prefix(host_of(name)).and_then(|tail| tail.strip_prefix('-'));
    tail.is_some_and(|tail| tail.len() == INSTANCE && tail.chars().all(|c| c.is_ascii_hexdigit()))
}

/// Whether `name` has the form `HOST-ID`, where `ID` is 8 hex digits. [`member_name`] creates names
/// of this form.
pub fn is_member_name(name: &str) -> bool {
    let tail = name.rsplit_once('-').map(|(host, instance)| (host.is_empty(), instance));
    tail.is_some_and(|(nobody, instance)| {
        !nobody && instance.len() == 8 && instance.bytes().all(|b| b.is_ascii_hexdigit())
    })
}

/// Returns the environment variable that limits the log entries in etcd's memory, and its value.
/// Older versions have no such setting, and always keep at least 5,000 entries.
///
/// The setting is passed as a variable because etcd 3.5 does not document it. etcd ignores an
/// unknown variable, but does not start with an unknown flag.
pub fn catch_up_variable(version: Option<Version>) -> Option<(&'static str, &'static str)> {
    let Version { major, minor, patch } = version?;
    match (major, minor, patch) {
        found if found < (3, 5, 16) => None,
        (3, 5, _) => Some(("ETCD_EXPERIMENTAL_SNAPSHOT_CATCHUP_ENTRIES", LOG_ENTRIES)),
        _ => Some(("ETCD_SNAPSHOT_CATCHUP_ENTRIES", LOG_ENTRIES)),
    }
}

/// Returns the arguments for etcd.
pub fn arguments(child: &Child<'_>) -> Vec<String> {
    let name = member_name(child.identity);
    let own: Vec<String> = child.peer.iter().map(|url| format!("{name}={url}")).collect();
    let stored = &child.identity.initial_cluster;
    let (state, list) = match child.mode {
        Mode::New => ("new", own),
        Mode::Existing if stored.is_empty() => ("existing", own),
        Mode::Existing => ("existing", stored.clone()),
    };
    // etcd also listens on a Unix socket. The socket's path is relative to etcd's working
    // directory, since absolute paths fail on etcd 3.4.
    let mut listen_client = child.listen_client.to_vec();
    listen_client.push("unix://client:0".into());
    let token = child.identity.token.as_deref().unwrap_or_default();
    let mut arguments: Vec<String> = [
        ("name", name.as_str()),
        ("data-dir", child.data_dir),
        ("listen-client-urls", &listen_client.join(",")),
        ("advertise-client-urls", &child.client.join(",")),
        ("listen-peer-urls", &child.listen_peer.join(",")),
        ("initial-advertise-peer-urls", &child.peer.join(",")),
        ("initial-cluster", &list.join(",")),
        ("initial-cluster-state", state),
        ("initial-cluster-token", token),
        ("pre-vote", "true"),
        ("strict-reconfig-check", if child.strict { "true" } else { "false" }),
        ("logger", "zap"),
        ("log-outputs", "stderr"),
        ("log-level", "info"),
        ("heartbeat-interval", &child.timers.heartbeat.to_string()),
        ("election-timeout", &child.timers.election.to_string()),
        ("quota-backend-bytes", &child.quota.to_string()),
        ("auto-compaction-mode", "periodic"),
        ("auto-compaction-retention", "1h"),
        ("max-txn-ops", "512"),
        ("grpc-keepalive-min-time", "1s"),
        ("snapshot-count", catch_up_variable(child.version).map_or("10000", |_| LOG_ENTRIES)),
    ]
    .iter()
    .map(|(flag, value)| format!("--{flag}={value}"))
    .collect();
    if let Some((client, peer)) = child.tls {
        arguments.extend(certificates("", client));
        // Require certificates on the peer port too. etcd also accepts client requests on that
        // port, so clients could otherwise use it to bypass the certificate check.
        arguments.extend(certificates("peer-", peer));
        // The JSON gateway forwards requests with the member's own certificate. Up to etcd 3.5.37,
        // 3.6.18 and 3.7.5, a caller can get the permissions of that certificate.
        arguments.push("--enable-grpc-gateway=false".to_owned());
    }
    if let Some(list) = child.revoked {
        let sides = ["client", "peer"];
        arguments.extend(sides.map(|side| format!("--{side}-crl-file={}", list.display())));
    }
    if child.members_only {
        arguments.push(format!("--peer-cert-allowed-hostname={}", names::MEMBER));
        // That name proves that a peer is a member, so the source address of its connection adds
        // nothing. It need not be the advertised one, for example on a server with two addresses.
        // Without the name, only the address keeps the certificates of deployers out.
        arguments.push(any_source_address(child.version).to_owned());
    }
    arguments
}

/// The flag with which etcd does not look for a peer's source address in its certificate.
fn any_source_address(version: Option<Version>) -> &'static str {
    if version < Some(Version { major: 3, minor: 6, patch: 0 }) {
        "--experimental-peer-skip-client-san-verification=true"
    } else {
        "--peer-skip-client-san-verification=true"
    }
}

/// Returns the TLS flags for etcd's client port or peer port. With these flags, both ends of a
/// connection must have a certificate.
fn certificates(side: &str, files: &Files) -> [String; 4] {
    [
        format!("--{side}cert-file={}", files.cert.display()),
        format!("--{side}key-file={}", files.key.display()),
        format!("--{side}trusted-ca-file={}", files.authority.display()),
        format!("--{side}client-cert-auth=true"),
    ]
}

/// Whether the agent passes this environment variable on to etcd. The agent drops most variables,
/// because etcd also reads settings from its environment. For example, `ETCD_NAME` would make etcd
/// exit, and `ETCD_SNAPSHOT_COUNT` would silently change its behaviour.
pub fn keeps_variable(name: &str) -> bool {
    const KEPT: &[&str] =
        &["PATH", "HOME", "TMPDIR", "LANG", "GOMAXPROCS", "ETCD_UNSUPPORTED_ARCH"];
    KEPT.contains(&name)
}

/// Returns the `--initial-cluster` list for a joining member. Each entry has the form `NAME=URL`.
/// For the joining member, `NAME` is its member name. For all other members, `NAME` is the member
/// ID. The list includes members that have not started yet.
pub fn initial_cluster<'a>(
    members: impl IntoIterator<Item = (u64, &'a [String])>,
    own: (u64, &str),
) -> Vec<String> {
    let mut list = Vec::new();
    for (id, urls) in members {
        let name = if id == own.0 { own.1.to_owned() } else { crate::member_id::show_id(id) };
        list.extend(urls.iter().map(|url| format!("{name}={url}")));
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments_of(identity: &StateIdentity, mode: Mode) -> Vec<String> {
        let urls = ["http://10.0.0.1:2380".to_owned()];
        let clients = ["http://10.0.0.1:2379".to_owned()];
        arguments(&Child {
            identity,
            version: None,
            mode,
            strict: false,
            quota: 2_147_483_648,
            timers: Timers::default(),
            data_dir: "/s/etcd",
            listen_client: &clients,
            listen_peer: &urls,
            client: &clients,
            peer: &urls,
            tls: None,
            revoked: None,
            members_only: false,
        })
    }

    #[test]
    fn restarted_etcd_gets_a_list_of_members() {
        let mut identity = StateIdentity::new("9f3c1234-77".into(), "h1".into(), String::new());
        identity.token = Some("t".into());
        let said = arguments_of(&identity, Mode::Existing);
        assert!(said.contains(&"--initial-cluster=h1-9f3c1234=http://10.0.0.1:2380".into()));
        assert!(said.contains(&"--initial-cluster-state=existing".into()));
        identity.initial_cluster = vec!["a=http://b".into(), "c=http://d".into()];
        let said = arguments_of(&identity, Mode::Existing);
        assert!(said.contains(&"--initial-cluster=a=http://b,c=http://d".into()), "{said:?}");
        let said = arguments_of(&identity, Mode::New);
        assert!(said.contains(&"--initial-cluster=h1-9f3c1234=http://10.0.0.1:2380".into()));
        assert!(said.contains(&"--initial-cluster-token=t".into()));
        assert!(said.contains(&"--strict-reconfig-check=false".into()));
    }

    #[test]
    fn only_generated_names_count_as_member_names() {
        let identity = StateIdentity::new("9f3c1234-77".into(), "h1".into(), String::new());
        assert!(is_member_name(&member_name(&identity)));
        for name in ["default", "infra1", "etcd-node-1", "-9f3c1234", ""] {
            assert!(!is_member_name(name), "{name}");
        }
    }

    #[test]
    fn tls_requires_certificates_from_clients_and_members() {
        let files = |side: &str| Files {
            cert: format!("{side}.crt").into(),
            key: format!("{side}.key").into(),
            authority: format!("{side}.ca").into(),
        };
        let identity = StateIdentity::new("9f3c1234-77".into(), "h1".into(), String::new());
        let urls = ["https://h1:1".to_owned()];
        let said = arguments(&Child {
            identity: &identity,
            version: None,
            mode: Mode::New,
            strict: false,
            data_dir: "/s/etcd",
            listen_client: &urls,
            listen_peer: &urls,
            client: &urls,
            peer: &urls,
            tls: Some(&(files("c"), files("p"))),
            revoked: Some(Path::new("r.crl")),
            members_only: true,
            quota: 2_147_483_648,
            timers: Timers::default(),
        });
        for want in [
            "--client-crl-file=r.crl",
            "--peer-crl-file=r.crl",
            "--peer-cert-allowed-hostname=_member.host.quorate",
            "--cert-file=c.crt",
            "--key-file=c.key",
            "--trusted-ca-file=c.ca",
            "--client-cert-auth=true",
            "--peer-cert-file=p.crt",
            "--peer-key-file=p.key",
            "--peer-trusted-ca-file=p.ca",
            "--peer-client-cert-auth=true",
            "--enable-grpc-gateway=false",
        ] {
            assert!(said.contains(&want.to_owned()), "{want}: {said:?}");
        }
    }

    #[test]
    fn only_proven_members_may_come_from_any_address() {
        let identity = StateIdentity::new("9f3c1234-77".into(), "h1".into(), String::new());
        for (members_only, version, wanted) in [
            (false, "3.5.16", None),
            (true, "3.4.23", Some("--experimental-peer-skip-client-san-verification=true")),
            (true, "3.5.30", Some("--experimental-peer-skip-client-san-verification=true")),
            (true, "3.6.0", Some("--peer-skip-client-san-verification=true")),
        ] {
            let said = arguments(&Child {
                identity: &identity,
                version: Version::parse(version),
                mode: Mode::New,
                strict: false,
                data_dir: "/s/etcd",
                listen_client: &[],
                listen_peer: &[],
                client: &[],
                peer: &[],
                tls: None,
                revoked: None,
                members_only,
                quota: 2_147_483_648,
                timers: Timers::default(),
            });
            let flag = said.iter().find(|flag| flag.contains("-san-"));
            assert_eq!(flag.map(String::as_str), wanted, "{version}");
        }
    }

    #[test]
    fn versions_are_read_and_compared() {
        let output = "etcd Version: 3.4.23\nGit SHA: x\n";
        let version = Version::from_output(output);
        assert_eq!(version, Some(Version { major: 3, minor: 4, patch: 23 }));
        assert!(Version::parse("3.3.27") < Some(OLDEST));
        assert!(Version::parse("3.6.0-rc.1") > Some(OLDEST));
        assert_eq!(Version::parse("nonsense"), None);
    }

    #[test]
    fn host_is_the_member_name_without_its_instance() {
        assert_eq!(name_of("h1", "9f3c1234-77"), "h1-9f3c1234");
        for (name, host, ours) in [
            ("h1-9f3c1234", "h1", true),
            ("h-1.example-9f3c1234", "h-1.example", true),
            ("default", "default", false),
            ("somebodys-etcd", "someb", false),
            ("", "", false),
        ] {
            assert_eq!((host_of(name), is_ours(name)), (host, ours), "{name}");
        }
    }

    #[test]
    fn versions_join_as_the_design_found() {
        let v = |text| Version::parse(text).unwrap();
        for (joiner, oldest, may) in [
            ("3.4.23", "3.4.23", true),
            ("3.5.16", "3.4.23", true),
            ("3.4.23", "3.5.30", false),
            ("3.5.16", "3.5.30", true),
            ("3.6.1", "3.5.16", false),
            ("3.6.1", "3.5.26", true),
            ("3.6.1", "3.4.30", false),
            ("3.6.1", "3.6.11", true),
            ("3.7.1", "3.6.10", false),
            ("3.7.1", "3.6.11", true),
            ("3.7.1", "3.5.30", false),
            ("4.0.0", "3.65535.0", false),
        ] {
            assert_eq!(v(joiner).may_join(v(oldest)), may, "{joiner} joins {oldest}");
        }
        for (next, last, step) in [
            ("3.6.1", "3.5.16", "3.5 (at least 3.5.26)"),
            ("3.6.1", "3.4.23", "3.5"),
            ("3.7.1", "3.5.30", "3.6"),
            ("3.4.23", "3.5.16", "3.5"),
        ] {
            assert_eq!(v(next).step_before(v(last)).as_deref(), Some(step), "{next} after {last}");
        }
    }

    #[test]
    fn etcd_variables_do_not_reach_the_child() {
        assert!(keeps_variable("PATH"));
        assert!(!keeps_variable("ETCD_NAME"));
        assert!(!keeps_variable("ETCD_SNAPSHOT_COUNT"));
    }

    #[test]
    fn only_versions_with_all_fixes_enforce_permissions() {
        let is_fixed = |text| Version::parse(text).unwrap().enforces_permissions();
        assert!(["3.4.44", "3.5.30", "3.6.11", "3.7.0", "4.0.0"].into_iter().all(is_fixed));
        let unfixed = ["3.3.50", "3.4.23", "3.4.43", "3.5.0", "3.5.29", "3.6.0", "3.6.10"];
        assert!(!unfixed.into_iter().any(is_fixed));
    }

    #[test]
    fn versions_without_the_later_fixes_are_vulnerable() {
        let is_vulnerable = |text| Version::parse(text).unwrap().has_known_vulnerability();
        assert!(["3.4.45", "3.5.30", "3.5.36", "3.6.17", "3.7.4"].into_iter().all(is_vulnerable));
        assert!(!["3.5.37", "3.6.18", "3.7.5", "3.8.0", "4.0.0"].into_iter().any(is_vulnerable));
    }

    #[test]
    fn log_in_memory_is_limited_where_etcd_allows_it() {
        let name = |text| catch_up_variable(Version::parse(text)).map(|(name, _)| name);
        assert_eq!((name("3.4.44"), name("3.5.13")), (None, None));
        assert_eq!(name("3.5.16"), Some("ETCD_EXPERIMENTAL_SNAPSHOT_CATCHUP_ENTRIES"));
        assert_eq!(name("3.6.0"), Some("ETCD_SNAPSHOT_CATCHUP_ENTRIES"));
    }
}
