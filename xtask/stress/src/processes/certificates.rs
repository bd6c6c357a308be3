//! Certificates for clients and servers on this machine.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

/// The paths of the CA certificate, a host certificate and the host's key.
#[derive(Clone)]
pub(crate) struct Certificates {
    pub(crate) authority: PathBuf,
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
}

impl Certificates {
    /// The file names of the two certificates and the key in an agent's `tls` folder.
    pub(crate) const NAMES: [&str; 3] = ["authority.crt", "host.crt", "host.key"];

    /// Builds the three paths by joining `folder` with each of [`Self::NAMES`].
    pub(crate) fn in_folder(folder: &Path) -> Certificates {
        let [authority, cert, key] = Certificates::NAMES.map(|name| folder.join(name));
        Certificates { authority, cert, key }
    }

    /// Creates a CA and a single certificate for localhost. All hosts share this certificate.
    pub(crate) fn create(folder: &Path) -> anyhow::Result<Certificates> {
        let mut own = CertificateParams::new(Vec::<String>::new())?;
        own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        own.distinguished_name.push(DnType::CommonName, "bench");
        let issuer = CertifiedIssuer::self_signed(
            own,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        )?;
        let params = CertificateParams::new(vec!["127.0.0.1".to_owned(), "localhost".to_owned()])?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let cert = params.signed_by(&key, &issuer)?;
        let files = Certificates::in_folder(folder);
        for (file, text) in [
            (&files.authority, issuer.pem()),
            (&files.cert, cert.pem()),
            (&files.key, key.serialize_pem()),
        ] {
            fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
            // The agent rejects keys that other users can read.
            fs::set_permissions(file, Permissions::from_mode(0o600))?;
        }
        Ok(files)
    }

    /// The TLS settings of a client that presents the host certificate and trusts only this CA.
    ///
    /// # Errors
    /// Fails if a file is missing or does not contain the expected certificate or key.
    pub(crate) fn client(&self) -> anyhow::Result<Arc<ClientConfig>> {
        let mut roots = RootCertStore::empty();
        for one in CertificateDer::pem_file_iter(&self.authority)? {
            roots.add(one?)?;
        }
        let chain = CertificateDer::pem_file_iter(&self.cert)?.collect::<Result<Vec<_>, _>>()?;
        let key = PrivateKeyDer::from_pem_file(&self.key)?;
        #[expect(
            deprecated,
            reason = "the other provider, AWS-LC, is much larger and slower to build"
        )]
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)?;
        Ok(Arc::new(config))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn created_certificates_serve_a_client() {
        let folder = tempfile::tempdir().unwrap();
        Certificates::create(folder.path()).unwrap();
        assert!(Certificates::in_folder(folder.path()).client().is_ok());
        fs::remove_file(folder.path().join("host.key")).unwrap();
        assert!(Certificates::in_folder(folder.path()).client().is_err());
    }
}
