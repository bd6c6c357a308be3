//! Lets a command ask voters about the certificate in a state directory, also while the agent
//! cannot start.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::files::Material;
use super::join_client::{self, Failed};
use super::{AUTHORITY_CERT, AUTHORITY_KEY, CERT, KEY, authority, config, folder};
use crate::address::Url;
use crate::etcd_store::Access;
use crate::runtime::etcd::rpc::Rpc;
use crate::state_folder::StateIdentity;
use crate::tls::join::{self, Grant, PortsRequest, Request};
use crate::tls::{Secret, TlsError};

/// The certificate of a host, with its key and its CA.
pub struct HostCertificate {
    identity: StateIdentity,
    material: Material,
}

/// What the seeds say about a [`HostCertificate`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// They take it, or do not answer.
    NoObjection,
    /// They take it, but are another cluster than the one of the state directory. A restore from a
    /// snapshot makes such a cluster.
    OtherCluster,
    /// The host needs a new key.
    Revoked,
    /// They refuse the host itself, for this reason.
    Refused(String),
}

impl HostCertificate {
    /// Returns `None` if a file is missing.
    pub fn read(state: &Path, identity: StateIdentity) -> Option<Self> {
        let read = |name| fs::read_to_string(folder(state).join(name)).ok();
        let own = Some((read(CERT)?, Secret::new(read(KEY)?)));
        Some(HostCertificate {
            identity,
            material: Material { authority: read(AUTHORITY_CERT)?, own },
        })
    }

    /// Asks for a renewal, because only the join port gives the reason for a refusal.
    pub async fn verdict(&self, seeds: &[Url]) -> Verdict {
        let key = self.material.own.as_ref().and_then(|(_, key)| authority::public(key).ok());
        let request = Request::new(None, &self.identity.hostname, &[], &key.unwrap_or_default());
        for seed in seeds {
            match self.post::<Grant>(seed, join::CERTIFICATE, &request).await {
                Err(Failed::Refused(TlsError::JoinRefused { revoked: true, .. })) => {
                    return Verdict::Revoked;
                }
                Err(Failed::Refused(TlsError::JoinRefused { why, .. })) => {
                    return Verdict::Refused(why);
                }
                Ok(_) if self.is_in_other_cluster(std::slice::from_ref(seed)).await => {
                    return Verdict::OtherCluster;
                }
                Ok(_) => break,
                Err(_) => {}
            }
        }
        Verdict::NoObjection
    }

    /// Whether the first seed that answers has another cluster ID than the state directory.
    pub async fn is_in_other_cluster(&self, seeds: &[Url]) -> bool {
        let access = Access::new(None);
        let own = self.material.own.as_ref().map(|(cert, key)| (cert.as_str(), key.expose()));
        access.set_tls(&self.material.authority, own);
        let rpc = Rpc::new(access);
        for seed in seeds {
            if let Some((theirs, _)) = rpc.members(&seed.text).await {
                return self.identity.cluster_id.is_some_and(|ours| theirs != ours);
            }
        }
        false
    }

    /// The URLs of this host that the first answering voter cannot reach. An older voter does not
    /// answer.
    pub async fn closed_ports(&self, voters: &[Url]) -> Option<Vec<String>> {
        let request = PortsRequest { host: self.identity.hostname.clone() };
        for voter in voters {
            if let Ok(closed) = self.post(voter, join::PORTS, &request).await {
                return Some(closed);
            }
        }
        None
    }

    async fn post<T: serde::de::DeserializeOwned>(
        &self,
        voter: &Url,
        path: &str,
        request: &impl serde::Serialize,
    ) -> Result<T, Failed> {
        let at = join::beside(voter, None).ok_or_else(|| Failed::Silent(String::new()))?;
        let config = config::client(&self.material).map_err(Failed::Silent)?;
        join_client::post(&at, path, request, (config, "this host's cluster")).await
    }

    /// Whether the state directory also has the key of the CA, as that of each member does.
    pub fn has_authority_key(state: &Path) -> bool {
        folder(state).join(AUTHORITY_KEY).exists()
    }

    /// The file without which the agent asks for a certificate with a new key.
    pub fn path(state: &Path) -> PathBuf {
        folder(state).join(CERT)
    }
}

/// Deletes the keys and certificates of the host and the CA from a state directory or an archive.
pub(in crate::runtime) fn delete_keys(state: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder(state)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
