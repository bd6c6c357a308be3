//! Decides from an agent's flags where its certificates come from. They come either from the
//! operator's files or from the cluster's own CA, never from both. The operator's set of files must
//! be complete.

use std::path::PathBuf;
use std::time::Duration;

use super::{Secret, TlsError};

/// The flags about certificates, tokens and passwords.
#[derive(Clone, Debug, Default)]
pub struct TlsFlags {
    /// `--cert-file`
    pub cert_file: Option<PathBuf>,
    /// `--key-file`
    pub key_file: Option<PathBuf>,
    /// `--trusted-ca-file`
    pub trusted_ca_file: Option<PathBuf>,
    /// `--peer-cert-file`
    pub peer_cert_file: Option<PathBuf>,
    /// `--peer-key-file`
    pub peer_key_file: Option<PathBuf>,
    /// `--peer-trusted-ca-file`
    pub peer_trusted_ca_file: Option<PathBuf>,
    /// `--token`
    pub token: Option<Secret>,
    /// `--token-file`
    pub token_file: Option<PathBuf>,
    /// `--join-port`
    pub join_port: Option<u16>,
    /// `--user`
    pub user: Option<String>,
    /// `--password-file`
    pub password_file: Option<PathBuf>,
    /// The lifetime of the certificates that this host issues; the default is
    /// [`lifetime::HOST`](super::lifetime::HOST).
    pub lifetime: Option<Duration>,
}

impl TlsFlags {
    /// Returns the name of the first TLS-only flag that is set.
    pub fn asks_for_tls(&self) -> Option<&'static str> {
        let files = [
            ("--cert-file", &self.cert_file),
            ("--key-file", &self.key_file),
            ("--trusted-ca-file", &self.trusted_ca_file),
            ("--peer-cert-file", &self.peer_cert_file),
            ("--peer-key-file", &self.peer_key_file),
            ("--peer-trusted-ca-file", &self.peer_trusted_ca_file),
            ("--token-file", &self.token_file),
        ];
        let file = files.iter().find(|(_, path)| path.is_some()).map(|(flag, _)| *flag);
        file.or(self.token.as_ref().map(|_| "--token"))
    }
}

/// The TLS files for either etcd's client connections or its peer connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The certificate, with the intermediate certificates up to the CA.
    pub cert: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
    /// The file with the trusted CAs. The other end of a connection must present a certificate from
    /// one of these CAs.
    pub authority: PathBuf,
}

/// The files of a host that never runs etcd: the CAs that it trusts, and perhaps its own
/// certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trust {
    /// The file with the CAs that this host trusts when it verifies a server.
    pub authority: PathBuf,
    /// The host's own certificate and private key, if any.
    pub own: Option<(PathBuf, PathBuf)>,
}

/// The source of the certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// No certificates: connections are not encrypted.
    Plain,
    /// Certificate files that the operator provides.
    Files {
        /// The files for etcd's client port, and for the agent's own connections to etcd.
        client: Files,
        /// The files for connections between members.
        peer: Files,
    },
    /// Certificate files that the operator provides for a host that never runs etcd.
    ClientFiles(Trust),
    /// The cluster's own CA.
    Authority,
}

/// Selects the source of the certificates. The parameter `tls` says whether the URLs use
/// `https://`. The parameter `server` says whether this host may run etcd.
pub fn decide(flags: &TlsFlags, tls: bool, server: bool) -> Result<Plan, TlsError> {
    let needs = |given, missing| Err(TlsError::Needs { given, missing });
    match (&flags.user, &flags.password_file) {
        (Some(_), None) => return needs("--user", "--password-file"),
        (None, Some(_)) => return needs("--password-file", "--user"),
        (Some(_), Some(_)) if server => return needs("--user", "--no-server"),
        _ => {}
    }
    if flags.token.is_some() && flags.token_file.is_some() {
        return Err(TlsError::Excludes { one: "--token", other: "--token-file" });
    }
    let Some(first) = flags.asks_for_tls() else {
        return Ok(if tls { Plan::Authority } else { Plan::Plain });
    };
    if flags.token.is_some() || flags.token_file.is_some() {
        return match first {
            "--token" | "--token-file" => Ok(Plan::Authority),
            file => Err(TlsError::Excludes { one: file, other: "--token" }),
        };
    }
    let own = match (&flags.cert_file, &flags.key_file) {
        (Some(cert), Some(key)) => Some((cert.clone(), key.clone())),
        (Some(_), None) => return needs("--cert-file", "--key-file"),
        (None, Some(_)) => return needs("--key-file", "--cert-file"),
        (None, None) => None,
    };
    let Some(authority) = flags.trusted_ca_file.clone() else {
        return needs(first, "--trusted-ca-file");
    };
    let (cert, key) = match (own, server) {
        (own, false) => return Ok(Plan::ClientFiles(Trust { authority, own })),
        (Some(own), true) => own,
        (None, true) => return needs(first, "--cert-file"),
    };
    let client = Files { cert, key, authority };
    let peer = peer(flags, &client)?;
    Ok(Plan::Files { client, peer })
}

/// Returns the files for connections between members. Without `--peer-*` flags, the client files
/// are used.
fn peer(flags: &TlsFlags, client: &Files) -> Result<Files, TlsError> {
    let (cert, key) = match (&flags.peer_cert_file, &flags.peer_key_file) {
        (Some(cert), Some(key)) => (cert.clone(), key.clone()),
        (None, None) => (client.cert.clone(), client.key.clone()),
        (Some(_), None) => {
            return Err(TlsError::Needs { given: "--peer-cert-file", missing: "--peer-key-file" });
        }
        (None, Some(_)) => {
            return Err(TlsError::Needs { given: "--peer-key-file", missing: "--peer-cert-file" });
        }
    };
    let authority = flags.peer_trusted_ca_file.as_ref().unwrap_or(&client.authority).clone();
    Ok(Files { cert, key, authority })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds flags from letters: `c` (certificate), `k` (key), `a` (authority), `t` (token), `T`
    /// (token file), `u` (user) and `p` (password file). `C`, `K` and `A` set the corresponding
    /// peer flags.
    fn flags(letters: &str) -> TlsFlags {
        let file =
            |letter: char| letters.contains(letter).then(|| PathBuf::from(letter.to_string()));
        TlsFlags {
            cert_file: file('c'),
            key_file: file('k'),
            trusted_ca_file: file('a'),
            peer_cert_file: file('C'),
            peer_key_file: file('K'),
            peer_trusted_ca_file: file('A'),
            token: letters.contains('t').then(|| Secret::from("x")),
            token_file: file('T'),
            join_port: None,
            user: letters.contains('u').then(|| "ann".into()),
            password_file: file('p'),
            lifetime: None,
        }
    }

    fn said(letters: &str, tls: bool, server: bool) -> String {
        let show =
            |f: &Files| format!("{}{}{}", f.cert.display(), f.key.display(), f.authority.display());
        match decide(&flags(letters), tls, server) {
            Ok(Plan::Plain) => "plain".into(),
            Ok(Plan::Authority) => "authority".into(),
            Ok(Plan::Files { client, peer }) => format!("{} {}", show(&client), show(&peer)),
            Ok(Plan::ClientFiles(trust)) => {
                let own = trust.own.map(|(c, k)| format!(" {}{}", c.display(), k.display()));
                format!("{}{}", trust.authority.display(), own.unwrap_or_default())
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn flags_select_the_certificates() {
        for (letters, tls, server, want) in [
            ("", false, true, "plain"),
            ("", true, true, "authority"),
            ("", true, false, "authority"),
            ("t", true, true, "authority"),
            ("T", true, false, "authority"),
            ("cka", true, true, "cka cka"),
            ("ckaCKA", true, true, "cka CKA"),
            ("ckaA", true, true, "cka ckA"),
            ("ckaCK", true, true, "cka CKa"),
            ("a", true, false, "a"),
            ("cka", true, false, "a ck"),
            ("aup", true, false, "a"),
            ("up", false, false, "plain"),
        ] {
            assert_eq!(said(letters, tls, server), want, "{letters} tls={tls} server={server}");
        }
    }

    #[test]
    fn incomplete_flags_are_rejected_with_the_missing_one() {
        for (letters, server, want) in [
            ("c", true, "--cert-file needs --key-file"),
            ("k", true, "--key-file needs --cert-file"),
            ("ck", true, "--cert-file needs --trusted-ca-file"),
            ("ck", false, "--cert-file needs --trusted-ca-file"),
            ("a", true, "--trusted-ca-file needs --cert-file"),
            ("ckaC", true, "--peer-cert-file needs --peer-key-file"),
            ("ckaK", true, "--peer-key-file needs --peer-cert-file"),
            ("u", false, "--user needs --password-file"),
            ("p", false, "--password-file needs --user"),
            ("up", true, "--user needs --no-server"),
            ("tT", true, "--token and --token-file cannot be used together"),
            ("ckat", true, "--cert-file and --token cannot be used together"),
        ] {
            let said = said(letters, true, server);
            assert!(said.starts_with(want), "{letters}: {said}");
            assert_eq!(decide(&flags(letters), true, server).unwrap_err().exit_code(), 2);
        }
    }
}
