//! Makes restored or recovered data writable. etcd keeps its alarms with the data, under the IDs of
//! members that no longer exist.

use etcd_client::{AlarmAction, AlarmOptions, AlarmType, Client, CompactionOptions};

use crate::leader::space::fits;
use crate::runtime::etcd::private::Private;

/// These requests have no time limit, because their time grows with the data. They fail if etcd
/// exits, or stops answering pings.
async fn client(private: &Private) -> Result<Client, String> {
    private.rpc.client(&private.url).await.ok_or("the temporary etcd does not answer".to_owned())
}

pub(super) async fn clear_alarms(private: &Private) -> Result<(), String> {
    let failed = |why| format!("cannot clear the alarms of etcd: {why}");
    let mut client = client(private).await?;
    let active = client.alarm(AlarmAction::Get, AlarmType::None, None).await.map_err(failed)?;
    for alarm in active.alarms() {
        let mut options = AlarmOptions::new();
        options.with_member(alarm.member_id());
        client
            .alarm(AlarmAction::Deactivate, alarm.alarm(), Some(options))
            .await
            .map_err(failed)?;
    }
    Ok(())
}

/// Discards the history if the data fills the quota. Returns the size of the database.
pub(super) async fn shrink(private: &Private, quota: u64) -> Result<u64, String> {
    let failed = |why| format!("cannot free space in the full store: {why}");
    let mut client = client(private).await?;
    let mut status = client.status().await.map_err(failed)?;
    if !fits(status.db_size().unsigned_abs(), quota) {
        let revision = status.header().map_or(0, etcd_client::ResponseHeader::revision);
        let options = CompactionOptions::new().with_physical();
        client.compact(revision, Some(options)).await.map_err(failed)?;
        client.defragment().await.map_err(failed)?;
        status = client.status().await.map_err(failed)?;
    }
    Ok(status.db_size().unsigned_abs())
}
