//! Reads the data of a deploy from the store.

use crate::deploys::{DeployRecord, Directory, RunningDeploy, data_key};
use quorate_base::store::{Store, StoreError};

/// Reads the data of a deploy in pieces, since one large request could time out on a slow
/// connection. Returns `Err` if a request fails, and `Ok(Err(reason))` if the data is incomplete or
/// damaged.
pub async fn fetch(
    store: &dyn Store,
    deploy: &RunningDeploy,
    record: &DeployRecord,
) -> Result<Result<Directory, String>, StoreError> {
    let mut data = Vec::new();
    for piece in 0..record.pieces() {
        let key = data_key(deploy.id, piece);
        let Some(entry) = store.get(&key).await? else {
            return Ok(Err(format!("part {piece} of the data is missing")));
        };
        data.extend(entry.value);
        if data.len() as u64 > record.size {
            return Ok(Err("the stored files are larger than expected".to_owned()));
        }
    }
    let directory = Directory::decode(data).map_err(|error| error.to_string());
    Ok(directory.and_then(|one| match one.sha256() == deploy.sha256 {
        true => Ok(one),
        false => Err("the data does not match the recorded SHA-256".to_owned()),
    }))
}
