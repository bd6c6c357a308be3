//! Tells a host from a copy of its state on another server, such as a cloned or a former machine.

use std::time::{Duration, Instant};

use super::CommandError;
use super::ask::plain;
use super::known::read_key;
use super::ssh::{Input, Session};
use quorate_base::ident::HostName;
use quorate_base::store::Store;
use quorate_cluster::records::keys::{self, HostRecord, PerHost};

/// The claim of an agent that has crashed ends within this time.
const CLAIM_ENDS: Duration = Duration::from_secs(15);

/// Succeeds if this kernel has that process, and the process has a file of the state open.
const HOLDS_STATE: &str = r#"
    { [ -z "$0" ] || [ "$(cat /proc/sys/kernel/random/boot_id)" = "$0" ]; } &&
    ls -l "/proc/$1/fd" 2>/dev/null | grep -qF " $(readlink -f "$2")/""#;

/// Fails if the agent of `host` runs elsewhere. A clone keeps the machine ID, so that proves
/// nothing.
pub(super) async fn refuse(
    session: &Session,
    state_dir: &str,
    store: &dyn Store,
    host: &HostName,
) -> Result<(), CommandError> {
    let (key, began) = (PerHost::Host.of(host.as_str()), Instant::now());
    loop {
        let claim = read_key(store, &key).await?;
        let Some(claim) = claim.and_then(|claim| keys::read::<HostRecord>(&claim.value)) else {
            return Ok(());
        };
        let words = ["sh", "-c", HOLDS_STATE, &claim.boot, &claim.pid.to_string(), state_dir];
        if session.run(&words, Input::None).await?.is_success() {
            return Ok(());
        }
        if began.elapsed() > CLAIM_ENDS {
            return Err(CommandError::refused(format!(
                "{host} runs on another machine, and this server has only a copy of its state; to \
                 remove the copy, run `systemctl disable --now quorate` there, and delete {}",
                plain(state_dir)
            )));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
