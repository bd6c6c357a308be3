//! Builds the [`Context`] that all cluster tasks share from the results of the startup checks.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use tokio::sync::{mpsc, watch};

use super::first_contact::FirstContact;
use super::installation::EtcdInstallation;
use super::local_host::LocalHost;
use crate::address::Url;
use crate::etcd_store::{Endpoints, EtcdStore};
use crate::runtime::config::Settings;
use crate::runtime::etcd::process::Spawner;
use crate::runtime::{
    AgentOrder, Config, Context, Listen, LocalEtcd, Signals, now_seconds, state_folder,
};
use crate::{ClusterStatus, Role, StartError};

pub(super) fn build(
    config: &Config,
    host: LocalHost,
    first_contact: FirstContact,
    endpoints: Arc<Endpoints>,
    orders: mpsc::Sender<AgentOrder>,
    foreign_seeds: Option<String>,
) -> Result<Arc<Context>, StartError> {
    let LocalHost { addresses, listen, folder, etcd: installation, .. } = host;
    let FirstContact { credentials: tls, rpc, .. } = first_contact;
    let etcd = prepare_local_etcd(config, installation)?;

    let identity = folder.identity();
    let mut status = ClusterStatus::new(Role::Starting, &identity.instance);
    status.etcd = etcd.program.as_ref().map(|program| program.version.to_string());

    // The agent connects to the listen address of the local etcd, but etcd's certificate is for the
    // advertised address. So verify the certificate against the advertised address.
    let own_url = local_client_url(&listen);
    if let Some(advertised) = addresses.client.first()
        && let Ok(advertised) = Url::parse("", advertised, 1)
    {
        tls.access.set_alias(&own_url, &advertised.host);
    }

    Ok(Arc::new(Context {
        host: config.host.to_string(),
        instance: identity.instance,
        machine: state_folder::machine(),
        started: now_seconds(),
        addresses,
        listen,
        own_url,
        settings: Settings::from_flags(&config.flags),
        etcd,
        store: Arc::new(EtcdStore::new(Arc::clone(&endpoints))),
        endpoints,
        rpc,
        tls,
        status: watch::Sender::new(status),
        orders,
        signals: Signals::new(identity.cluster_uuid.is_some()),
        folder,
        foreign_seeds,
    }))
}

fn prepare_local_etcd(
    config: &Config,
    installation: EtcdInstallation,
) -> Result<LocalEtcd, StartError> {
    let system_error = |what, source| StartError::Io { what, path: PathBuf::new(), source };
    let starter = match &config.child_program {
        Some(path) => path.clone(),
        None => std::env::current_exe()
            .map_err(|error| system_error("cannot find the path of the quorate program", error))?,
    };
    let spawner = Spawner::start().map_err(|error| system_error("cannot start a thread", error))?;

    let (program, missing) = match installation {
        EtcdInstallation::Usable(program) => (Some(program), None),
        EtcdInstallation::Forbidden => (None, None),
        EtcdInstallation::Missing(why) => (None, Some(StartError::NoEtcd { why }.to_string())),
        EtcdInstallation::Unsuitable(why) => (None, Some(why)),
    };
    Ok(LocalEtcd { program, missing, starter, spawner, child: Mutex::new(None) })
}

/// Returns the URL at which this host reaches its own etcd. A wildcard address becomes loopback.
fn local_client_url(listen: &Listen) -> String {
    let Some(url) = listen.client.first() else { return String::new() };
    url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:")
}
