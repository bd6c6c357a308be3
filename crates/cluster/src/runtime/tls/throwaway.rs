//! Short-lived certificates for the temporary etcd that runs during a recovery. If etcd
//! authentication is enabled, the recovery uses them to log in as `root`.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::sync::Arc;

use super::authority::{self, Authority};
use crate::etcd_store::Access;
use crate::runtime::now_seconds;
use crate::tls::Files;
use crate::tls::lifetime::Validity;

/// How long the certificates are valid, in seconds: longer than any recovery takes.
const LIFETIME: u64 = 24 * 3600;

/// The URL and the certificates of a temporary etcd that only this process uses.
pub(in crate::runtime) struct Throwaway {
    /// The URL at which etcd serves.
    pub(in crate::runtime) url: String,
    /// The TLS files for the temporary etcd.
    pub(in crate::runtime) files: Files,
    /// The credentials for connecting to the temporary etcd as `root`.
    pub(in crate::runtime) access: Arc<Access>,
    /// The directory that holds the files. It is removed when this value is dropped.
    _folder: tempfile::TempDir,
}

/// Creates the certificates with a CA that no other process trusts. The CA's key is not stored.
pub(in crate::runtime) fn make(folder: &Path) -> Result<Throwaway, String> {
    let folder = tempfile::tempdir_in(folder).map_err(|why| why.to_string())?;
    let validity = Validity::new(now_seconds(), LIFETIME);
    let (certificate, key) = authority::make(now_seconds())?;
    let issuer = Authority::load(certificate.clone(), &key)?;
    let (server, client) = (authority::key()?, authority::key()?);
    let names = [Ipv4Addr::LOCALHOST.to_string()];
    let shown = issuer.issue("private", &names, &authority::public(&server)?, validity)?;
    let acting = issuer.operator(&authority::public(&client)?, validity)?;
    let path = |name: &str| folder.path().join(name);
    let files = Files { cert: path("crt"), key: path("key"), authority: path("ca") };
    let texts = [
        (&files.cert, shown.as_str()),
        (&files.key, server.expose()),
        (&files.authority, certificate.as_str()),
    ];
    for (file, text) in texts {
        quorate_base::state_file::write_durably(file, text.as_bytes())
            .map_err(|why| why.to_string())?;
    }
    let access = Access::new(None);
    access.set_tls(&certificate, Some((acting.as_str(), client.expose())));
    // Find a free port. The listener is closed before etcd starts.
    let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|free| free.local_addr());
    let url = format!("https://{}", port.map_err(|why| why.to_string())?);
    Ok(Throwaway { url, files, access, _folder: folder })
}
