//! Creates join tokens. Only a cluster with its own CA uses them.

use std::path::Path;
use std::time::Duration;

use super::authority::{self, Authority};
use super::files::Material;
use super::{AUTHORITY_CERT, check, folder};
use crate::records::keys;
use crate::runtime::now_seconds;
use crate::tls::Secret;
use crate::tls::token::{NewToken, Token, TokenRecord, digest};
use quorate_base::store::{Compare, Op, Store, Txn};

/// How long the record of a token remains after the token has expired. During this time, the token
/// is rejected as expired, not as unknown.
const REMEMBERED: Duration = Duration::from_secs(24 * 3600);

/// Creates a join token, for `quorate cluster token`. The parameter `terms` holds the token's
/// lifetime and the number of hosts that may use it. The parameter `state` is this host's state
/// directory, and `host` is this host's name.
///
/// # Errors
/// The cluster has no CA, or the store does not answer.
pub async fn mint(
    store: &dyn Store,
    state: &Path,
    host: &str,
    terms: (Duration, u16),
) -> Result<NewToken, String> {
    mint_like(store, state, host, terms, TokenRecord::default()).await
}

/// Creates a token of any kind. The fields of `kind` say whom it admits.
pub(in crate::runtime) async fn mint_like(
    store: &dyn Store,
    state: &Path,
    host: &str,
    (ttl, uses): (Duration, u16),
    kind: TokenRecord,
) -> Result<NewToken, String> {
    let file = folder(state).join(AUTHORITY_CERT);
    let authority = std::fs::read(&file).map_err(|_| {
        "this cluster has no CA of its own: it was created without https:// URLs, or it uses \
         certificates from --cert-file"
            .to_owned()
    })?;
    // The token must name the CA that issues certificates. While the CA is being replaced, the file
    // `AUTHORITY_CERT` holds two CAs, and the issuing CA comes first.
    let authority = check::certificates(&authority)
        .map_err(|why| format!("cannot use {}: {why}", file.display()))?;
    let authority = authority.first().ok_or("there is no CA certificate")?;
    let mut random = [0; 22];
    getrandom::fill(&mut random).map_err(|why| format!("cannot get random numbers: {why}"))?;
    let (mut id, mut secret) = ([0; 6], [0; 16]);
    let (first, rest) = random.split_at(id.len());
    id.copy_from_slice(first);
    secret.copy_from_slice(rest);
    let token = Token::new(id, secret, authority);
    let until = now_seconds().saturating_add(ttl.as_secs());
    let record = TokenRecord { v: keys::VERSION, until, limit: uses, by: host.to_owned(), ..kind };
    let record = record.with_hash(&token.secret);
    let failed = |error: quorate_base::store::StoreError| error.to_string();
    let lease = store.grant(ttl.saturating_add(REMEMBERED)).await.map_err(failed)?;
    let key = keys::token(&token.id);
    let value = keys::write(&record);
    let when = vec![Compare::Missing(key.clone())];
    let put = Op::Put { key: key.clone(), value: value.clone(), lease: Some(lease) };
    let done = store.txn(Txn { when, then: vec![put] }).await.map_err(failed)?;
    // Suppose the transaction wrote the record, but the response was lost. The store client then
    // sends the transaction again, and this time `Compare::Missing` fails. So read the record back
    // from the store. No other host knows the new token, so only this call can have written the
    // record. If the stored record equals `value`, the first attempt succeeded.
    let ours = done.applied
        || (done.repeated
            && store.get(&key).await.map_err(failed)?.is_some_and(|it| it.value == value));
    match ours {
        true => Ok(NewToken { token: token.text(), until }),
        false => Err("the same token exists already; try again".into()),
    }
}

/// Whether the host with the state directory `state` trusts the CA that a token names.
pub fn trusts(state: &Path, token: &Token) -> bool {
    let pem = std::fs::read(folder(state).join(AUTHORITY_CERT)).unwrap_or_default();
    check::certificates(&pem).iter().flatten().any(|authority| digest(authority) == token.authority)
}

/// Issues a certificate with which this host can log in as the etcd user `root`. The new
/// certificate has the same key and the same expiry time as the certificate in `material`.
pub(super) fn operator(material: &Material, key: &Secret) -> Option<String> {
    let authority = Authority::load(material.authority.clone(), key).ok()?;
    let public = authority::public(&material.own.as_ref()?.1).ok()?;
    authority.operator(&public, material.validity()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::store::memory::MemoryStore;

    #[tokio::test]
    async fn error_names_the_damaged_ca_file() {
        let state = tempfile::tempdir().unwrap();
        let file = folder(state.path()).join(AUTHORITY_CERT);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, "").unwrap();
        let minted = mint(&MemoryStore::new(), state.path(), "h1", (REMEMBERED, 1)).await;
        let wanted =
            format!("cannot use {}: it contains no certificate in PEM format", file.display());
        assert_eq!(minted.err(), Some(wanted));
    }
}
