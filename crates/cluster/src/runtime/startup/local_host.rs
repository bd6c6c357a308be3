//! The startup checks that need no other host: addresses, certificate files, the state directory,
//! the etcd program and its ports.

use std::net::SocketAddr;
use std::sync::Arc;

use super::blocker::Blocker;
use super::installation::EtcdInstallation;
use super::listen::ListenUrls;
use super::{options, ports, seeds};
use crate::StartError;
use crate::address::{self, Addresses, Typed, Url};
use crate::runtime::etcd::process;
use crate::runtime::state_folder::{self, StateFolder};
use crate::runtime::tls::{self, Credentials, PreferredAuthority};
use crate::runtime::{Config, GraphSource, Listen};
use crate::state_folder::Phase;

/// The facts that a starting agent has found on its own host.
pub(super) struct LocalHost {
    /// The URLs from the flags, without the seeds that point to this host.
    pub(super) addresses: Addresses,
    /// Seeds that have another host's name, but resolve to this host.
    pub(super) mistaken_seeds: Vec<Url>,
    /// The resolved listen addresses, which go into the certificate even if etcd does not run.
    pub(super) own_addresses: Vec<SocketAddr>,
    /// The URLs to listen on; empty if this host does not run etcd for now.
    pub(super) listen: Listen,
    pub(super) folder: Arc<StateFolder>,
    pub(super) etcd: EtcdInstallation,
    /// Set if the host has to wait for the network before its first step.
    pub(super) blocker: Option<Blocker>,
}

impl LocalHost {
    /// Runs the local checks, locks the state directory and loads this host's credentials.
    pub(super) async fn inspect(config: &Config) -> Result<(LocalHost, Credentials), StartError> {
        let mut addresses = choose_addresses(config)?;
        let mut urls = ListenUrls::new(&addresses, config.flags.tls.join_port)?;
        // Whether a network error is fatal depends on the state directory, so judge it last.
        let ((mut listen, warnings), mut network_error) = match urls.resolve().await {
            Ok(resolved) => (resolved, None),
            Err(error) => (Default::default(), Some(error)),
        };

        let own_addresses = listen.addresses();
        let own_names = seeds::Names::new(&config.host, &addresses);
        let seeds = seeds::sort(addresses.seeds, &own_addresses, &own_names).await;
        addresses.seeds = seeds.others;

        let credentials =
            tls::prepare(config, &addresses, &own_addresses, PreferredAuthority::OfToken)?;
        if !credentials.by_authority() {
            listen.join.clear();
            urls = urls.without_join();
        }

        let folder = open_state_folder(config)?;

        // A slow start could delay other hosts if this host creates the cluster or is a member.
        let is_urgent = addresses.seeds.is_empty() || folder.identity().phase != Phase::None;
        let etcd = EtcdInstallation::find(config, is_urgent).await?;
        if let EtcdInstallation::Usable(_) = etcd {
            process::end_orphans(&folder.etcd_dir()).await;
            match ports::are_free(&listen).await {
                Err(error @ StartError::NoAddress { .. }) => network_error = Some(error),
                checked => checked?,
            }
            for warning in &warnings {
                tracing::warn!("{warning}");
            }
        } else {
            listen = Listen::default();
        }

        let mut blocker = None;
        if let Some(error) = network_error {
            if !can_work_alone(config.graph, &folder) {
                return Err(error);
            }
            blocker = Some(Blocker::Network(Box::new(urls)));
            listen = Listen::default();
        }

        let mistaken_seeds = seeds.mistaken;
        let host =
            LocalHost { addresses, mistaken_seeds, own_addresses, listen, folder, etcd, blocker };
        Ok((host, credentials))
    }

    /// Makes this host a client, because its etcd is unsuitable for the given reason.
    pub(super) fn give_up_etcd(&mut self, why: String) {
        self.etcd = EtcdInstallation::Unsuitable(why);
        self.listen = Listen::default();
    }
}

/// Checks the URLs in the flags, and fills in the defaults.
pub(super) fn choose_addresses(config: &Config) -> Result<Addresses, StartError> {
    let flags = &config.flags;
    let typed = Typed {
        client: &flags.client_urls,
        peer: &flags.server_urls,
        advertise_client: &flags.advertise_client_urls,
        advertise_peer: &flags.advertise_server_urls,
        seeds: &flags.seeds,
        insecure: flags.insecure_network,
        asks_for_tls: flags.tls.asks_for_tls().or(flags.prefers_tls.then_some("TLS")),
    };
    if flags.no_server { address::choose_client(typed) } else { address::choose(typed) }
}

fn open_state_folder(config: &Config) -> Result<Arc<StateFolder>, StartError> {
    let folder = Arc::new(state_folder::open(&config.state_dir, &config.host)?);
    folder.note_name(config.named)?;
    folder.note_options(options::render(&config.flags))?;
    Ok(folder)
}

/// Whether the agent has something to apply while it waits for the network. The wait ends with a
/// restart, so the agent must be able to read its graph again.
fn can_work_alone(graph: GraphSource, folder: &StateFolder) -> bool {
    match graph {
        GraphSource::File => true,
        GraphSource::Once => false,
        GraphSource::Deploys => folder.identity().is_of_cluster(),
    }
}
