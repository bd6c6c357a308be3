//! Reads the protections from the data that a restore replaces, and writes them to the restored
//! data. [`crate::protections`] decides what is carried over.
//!
//! So a restore readmits no revoked certificate. A separate file would survive damage to that data,
//! but every member would have to keep it in step with the store.

use super::draft::Draft;
use super::{Source, records, restore, space};
use crate::etcd_store::EtcdStore;
use crate::protections::Protections;
use crate::runtime::etcd::private::{Private, copy};
use crate::runtime::etcd::{process, users};
use crate::runtime::state_folder::StateFolder;
use quorate_base::store::{Op, Store};

/// The name of the copy of the old data in the state directory.
const COPY: &str = "etcd.former";

/// Reads the protections from a copy of this host's data. If the data is missing or damaged, the
/// result is empty. That is not an error, since a restore is the remedy for such data.
pub(super) async fn of_own_data(folder: &StateFolder, etcd: &process::Program) -> Protections {
    if !folder.etcd_dir().join("member/snap/db").exists() {
        return Protections::default();
    }
    let own = folder.identity().member;
    let members = folder.remembered_members().unwrap_or_default();
    let is_learner = members.iter().any(|member| Some(member.id) == own && !member.votes);
    if !is_learner && let Ok(found) = of_log(folder, etcd).await {
        return found;
    }
    of_database(folder, etcd).await.unwrap_or_else(|why| {
        tracing::warn!(why, "cannot read the data that the restore replaces");
        Protections::default()
    })
}

/// Reads the data together with its write-ahead log. etcd can do this only for a voter.
async fn of_log(folder: &StateFolder, etcd: &process::Program) -> Result<Protections, String> {
    let draft = Draft::new(folder, COPY)?;
    copy(&folder.etcd_dir(), draft.path()).map_err(|why| why.to_string())?;
    of_draft(folder, etcd, &draft, &["--force-new-cluster"]).await
}

/// Reads the database alone. It lacks the last tenth of a second before etcd was killed.
async fn of_database(folder: &StateFolder, etcd: &process::Program) -> Result<Protections, String> {
    let draft = Draft::new(folder, COPY)?;
    let source = Source::in_directory(&folder.etcd_dir());
    restore::unpack(&folder.identity(), etcd, &source, draft.path()).await?;
    of_draft(folder, etcd, &draft, &[]).await
}

async fn of_draft(
    folder: &StateFolder,
    etcd: &process::Program,
    draft: &Draft,
    further: &[&str],
) -> Result<Protections, String> {
    let data = (&folder.identity(), draft.path());
    let private = Private::start_on(folder, etcd, data, further).await?;
    let found = async {
        let cluster = private.leads().await?.cluster;
        space::clear_alarms(&private).await?;
        read(&EtcdStore::new(private.endpoints(cluster))).await
    };
    let found = found.await;
    private.end().await;
    found
}

async fn read(store: &EtcdStore) -> Result<Protections, String> {
    let found = store.ranges(&Protections::prefixes()).await.map_err(|why| why.to_string())?;
    Ok(found.into_iter().flat_map(|snapshot| snapshot.entries).collect())
}

/// Adds the protections of the `replaced` data to the restored data. Returns sentences that say
/// what was carried over.
pub(super) async fn carry_over(
    private: &Private,
    store: &EtcdStore,
    replaced: &Protections,
) -> Result<String, String> {
    let restored = read(store).await?;
    let next = restored.with(replaced);
    let mut writes = restored.writes_for(&next);
    for prefix in next.abandoned_prefixes() {
        let found = store.range(&prefix).await.map_err(|why| why.to_string())?;
        writes.extend(found.entries.into_iter().map(|entry| Op::Delete { key: entry.key }));
    }
    records::write(store, &writes).await?;
    // Without a CA of its own, a cluster cannot have authentication, whatever the records say.
    if next.has_auth() && private.is_secured() {
        let client = private.rpc.client(&private.url).await;
        let mut client = client.ok_or("the restored etcd does not answer")?;
        users::restore(&mut client, next.users(), replaced.has_auth()).await?;
    }
    Ok(restored.describe(&next))
}
