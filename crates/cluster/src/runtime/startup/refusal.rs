//! Turns a first step that must not run into an error, and explains suspicious seeds to the user.

use super::contact::Replies;
use super::installation::EtcdInstallation;
use super::local_host::LocalHost;
use crate::StartError;
use crate::address::{Addresses, Url};
use crate::member_id::show_id;
use crate::runtime::Config;
use crate::startup::{Contact, DataOwner, KEEP_THE_DATA, Start};
use crate::tls::TlsFlags;

/// Stops a host that was meant to join a cluster from creating a second one.
///
/// A host ignores seeds that point to its own address, and creates a cluster if no seed remains.
/// That is a mistake if the name of the only seed wrongly resolves to 127.0.1.1, for example.
pub(super) fn check_seeds(
    first_step: Start,
    config: &Config,
    mistaken_seed: Option<&Url>,
) -> Result<(), StartError> {
    let has_nobody_to_join =
        matches!(first_step, Start::CreateCluster | Start::RefuseNoEtcd | Start::RefuseNoSeeds);
    if has_nobody_to_join && let Some(seed) = mistaken_seed {
        return Err(StartError::SeedIsHere {
            seed: seed.text.clone(),
            name: seed.host.clone(),
            host: config.host.to_string(),
        });
    }

    if first_step == Start::CreateCluster {
        let TlsFlags { token, token_file, .. } = &config.flags.tls;
        if token.is_some() || token_file.is_some() {
            return Err(StartError::TokenWithoutSeeds);
        }
        if config.flags.seeds.iter().any(|seed| !seed.is_empty()) {
            tracing::info!("all addresses in --seeds belong to this host: creating a cluster");
        }
    }
    Ok(())
}

/// Fails with the matching error if the decision table has rejected the start.
pub(super) fn check_first_step(
    first_step: Start,
    host: &LocalHost,
    data: DataOwner,
    replies: &Replies,
) -> Result<(), StartError> {
    let folder = host.folder.path().to_owned();
    match first_step {
        Start::RefuseUnknownData => Err(StartError::ForeignData { folder }),
        Start::RefuseLostData => Err(StartError::DataGone { folder, found: data.found_instead() }),
        Start::RefuseForeignCluster => {
            let (seed, theirs) = replies.foreign_cluster.clone().unwrap_or_default();
            let ours = replies.own_cluster_id.map(show_id).unwrap_or_default();
            Err(StartError::ForeignCluster { seed, theirs: show_id(theirs), ours })
        }
        Start::RefuseNoSeeds => Err(StartError::NoSeeds),
        Start::RefuseNoEtcd => {
            let why = match &host.etcd {
                EtcdInstallation::Missing(why) | EtcdInstallation::Unsuitable(why) => why.clone(),
                EtcdInstallation::Usable(_) | EtcdInstallation::Forbidden => String::new(),
            };
            Err(StartError::NoEtcd { why })
        }
        _ => Ok(()),
    }
}

/// Returns a notice for the status if only a seed in another cluster has answered. A member starts
/// anyway, because its own cluster may merely be down.
pub(super) fn foreign_seed_notice(
    replies: &Replies,
    addresses: &Addresses,
    data: DataOwner,
) -> Option<String> {
    let (url, _) = replies.foreign_cluster.as_ref()?;
    let is_seed = addresses.seeds.iter().any(|seed| seed.text == *url);
    if replies.summary != Contact::Foreign || !is_seed {
        return None;
    }

    let advice = if data == DataOwner::Ours {
        KEEP_THE_DATA
    } else {
        "correct `--seeds`, or stop the agent and run `quorate cluster rejoin` to join the \
         seed's cluster"
    };
    Some(format!("seed {url} is in another cluster than this host; {advice}"))
}
