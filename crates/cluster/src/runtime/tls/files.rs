//! Reads certificates, keys and secrets from files, and checks them before they are used.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::rustls::Error;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::sign::CertifiedKey;
use zeroize::Zeroizing;

use super::check::{self, Fault};
use crate::tls::lifetime::Validity;
use crate::tls::{Files, Secret, TlsError, Trust};
use quorate_base::text::decode;

/// The names of the flags for a certificate file, a key file and a CA file.
#[derive(Clone, Copy)]
pub(super) struct Flags {
    cert: &'static str,
    key: &'static str,
    authority: &'static str,
}

/// The flags for connections with clients.
pub(super) const CLIENT: Flags =
    Flags { cert: "--cert-file", key: "--key-file", authority: "--trusted-ca-file" };
/// The flags for connections between members.
pub(super) const PEER: Flags =
    Flags { cert: "--peer-cert-file", key: "--peer-key-file", authority: "--peer-trusted-ca-file" };

/// The trusted CAs, and this host's own certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Material {
    /// The trusted CAs, in PEM form.
    pub(super) authority: String,
    /// Certificate and key, in PEM form.
    pub(super) own: Option<(String, Secret)>,
}

impl Material {
    /// The validity period of this host's certificate.
    pub(super) fn validity(&self) -> Option<Validity> {
        let (cert, _) = self.own.as_ref()?;
        check::certificates(cert.as_bytes()).ok()?.first().and_then(check::validity)
    }

    /// Checks that this host's certificate is valid for `name`, and was issued by a trusted CA.
    pub(super) fn check(&self, name: &str, now: u64) -> Result<(), Fault> {
        let (cert, _) =
            self.own.as_ref().ok_or_else(|| Fault::Other("there is no certificate".into()))?;
        let chain = check::certificates(cert.as_bytes()).map_err(Fault::Other)?;
        let trusted = check::certificates(self.authority.as_bytes()).map_err(Fault::Other)?;
        let trusted = check::roots(&trusted).map_err(Fault::Other)?;
        check::judge(&chain, Arc::new(trusted), name, now)
    }
}

/// Reads a certificate, its key and the trusted CAs from files. The certificate must match the key,
/// come from a trusted CA, and be valid at the time `now` for each of `names`.
pub(super) fn load(
    flags: Flags,
    files: &Files,
    names: &[String],
    now: u64,
) -> Result<Material, TlsError> {
    let (cert, key) = (files.cert.clone(), files.key.clone());
    let trust = Trust { authority: files.authority.clone(), own: Some((cert, key)) };
    load_client(flags, &trust, names, now)
}

/// Reads and checks a host's TLS files. The host's own certificate is optional here.
pub(super) fn load_client(
    flags: Flags,
    trust: &Trust,
    names: &[String],
    now: u64,
) -> Result<Material, TlsError> {
    let authority = text(flags.authority, &trust.authority)?;
    let bad = |why| TlsError::File { flag: flags.authority, file: trust.authority.clone(), why };
    let roots = check::certificates(authority.expose().as_bytes());
    let roots = Arc::new(roots.and_then(|found| check::roots(&found)).map_err(bad)?);
    let authority = authority.expose().to_owned();
    let Some((cert_file, key_file)) = &trust.own else {
        return Ok(Material { authority, own: None });
    };
    let cert = text(flags.cert, cert_file)?.expose().to_owned();
    let bad = |why| TlsError::File { flag: flags.cert, file: cert_file.clone(), why };
    let chain = check::certificates(cert.as_bytes()).map_err(bad)?;
    let key = secret(flags.key, key_file)?;
    let bad = |why: String| TlsError::File { flag: flags.key, file: key_file.clone(), why };
    let private = PrivateKeyDer::from_pem_slice(key.expose().as_bytes())
        .map_err(|_| bad("it contains no private key in PEM format".into()))?;
    match CertifiedKey::from_der(chain.clone(), private, &check::provider()) {
        Ok(_) => {}
        Err(Error::InconsistentKeys(_)) => {
            return Err(TlsError::KeyMismatch { key: key_file.clone(), cert: cert_file.clone() });
        }
        Err(why) => return Err(bad(why.to_string())),
    }
    // rustls needs a host name to verify a certificate. If `names` is empty, pass "localhost" and
    // ignore the resulting name error. The issuer and the dates are still verified, because rustls
    // checks them before the name.
    let asked = if names.is_empty() { &["localhost".to_owned()] } else { names };
    for name in asked {
        match check::judge(&chain, Arc::clone(&roots), name, now) {
            Err(Fault::Name(_)) if names.is_empty() => {}
            Err(found) => return Err(refusal(flags, trust, cert_file, name, found)),
            Ok(()) => {}
        }
    }
    Ok(Material { authority, own: Some((cert, key)) })
}

fn refusal(flags: Flags, trust: &Trust, cert: &Path, name: &str, fault: Fault) -> TlsError {
    let cert = cert.to_owned();
    match fault {
        Fault::Ended(at) => TlsError::Expired { cert, at },
        Fault::NotYet(at) => TlsError::NotYet { cert, at },
        Fault::Issuer => TlsError::NotIssued { cert, authority: trust.authority.clone() },
        Fault::Name(presented) => {
            let presented = presented.join(", ");
            TlsError::NotForUs { cert, presented, name: name.to_owned() }
        }
        Fault::Other(why) => TlsError::File { flag: flags.cert, file: cert, why },
    }
}

/// The text of a file.
fn text(flag: &'static str, file: &Path) -> Result<Secret, TlsError> {
    let bad = |why| TlsError::File { flag, file: file.to_owned(), why };
    let bytes = Zeroizing::new(std::fs::read(file).map_err(|error| bad(error.to_string()))?);
    let text = decode(&bytes).map_err(|_| bad("it is not text".into()))?;
    Ok(Secret::new(text.into_owned()))
}

/// The first line that is not empty.
pub fn first_line(text: &str) -> Option<Secret> {
    let mut lines = text.lines().map(str::trim);
    lines.find(|line| !line.is_empty()).map(Secret::from)
}

/// Reads a file that other users must not be able to read or change.
pub(super) fn secret(flag: &'static str, file: &Path) -> Result<Secret, TlsError> {
    let bad = |why| TlsError::File { flag, file: file.to_owned(), why };
    let found = std::fs::metadata(file);
    let mode = found.map_err(|error| bad(error.to_string()))?;
    let mode = mode.permissions().mode() & 0o777;
    // Allow read access for the file's group, because Debian shares keys through the group
    // `ssl-cert`.
    if mode & 0o027 != 0 {
        let file = file.display();
        return Err(bad(format!(
            "other users can read or change it (mode {mode:04o}); run: chmod 600 {file}"
        )));
    }
    text(flag, file)
}

/// Reads a token or a password from a file.
pub fn line(flag: &'static str, file: &Path) -> Result<Secret, TlsError> {
    let empty = || TlsError::File { flag, file: file.to_owned(), why: "it is empty".into() };
    first_line(secret(flag, file)?.expose()).ok_or_else(empty)
}

/// Makes the paths in `files` absolute, because etcd and the agent have different working
/// directories.
pub(super) fn absolute(files: &Files) -> Files {
    let path = |path: &PathBuf| std::path::absolute(path).unwrap_or_else(|_| path.clone());
    Files { cert: path(&files.cert), key: path(&files.key), authority: path(&files.authority) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_file_is_read_as_editors_save_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [&b"ab\n"[..], b"\xef\xbb\xbfab", b"\r\n ab \r\n", b"\xff\xfea\0b\0\r\0\n\0"] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(line("--token-file", file.path()), Ok(Secret::from("ab")), "{bytes:?}");
        }
    }
}
