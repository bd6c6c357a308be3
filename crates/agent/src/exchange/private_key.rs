//! This host's private key, which decrypts sealed (encrypted) exports. The agent creates the key at
//! its first start and keeps it in the state directory. Only the agent's user can read the key. If
//! the key is damaged, the agent creates a new one. Other hosts then encrypt their exports again
//! for the new key.

use std::io;
use std::path::Path;
use std::sync::Arc;

use zeroize::Zeroizing;

use quorate_base::seal::PrivateKey;
use quorate_base::secrets::new_key;
use quorate_base::state_file::{self, Survives};

/// The name of the key file in the state directory.
const FILE: &str = "seal.key";

/// Reads the key, or creates one if it is missing or damaged. A key that cannot be saved lasts only
/// until the agent exits. Returns `None` if the system cannot provide random numbers.
pub(crate) fn key(state_dir: &Path) -> Option<Arc<PrivateKey>> {
    let path = state_dir.join(FILE);
    match std::fs::read_to_string(&path).map(Zeroizing::new) {
        Ok(text) => match PrivateKey::parse(text.trim()) {
            Some(key) => return Some(Arc::new(key)),
            None => {
                let path = path.display();
                tracing::warn!(
                    %path,
                    "the private key that decrypts exports is damaged; creating a new key"
                );
            }
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(
                path = %path.display(),
                %error,
                "cannot read the private key that decrypts exports; using a temporary key instead"
            );
            return new_key();
        }
    }
    let key = new_key()?;
    let write = || state_file::write(&path, key.expose().as_bytes(), Survives::PowerFailure);
    if let Err(error) = std::fs::create_dir_all(state_dir).and_then(|()| write()) {
        tracing::warn!(
            path = %path.display(),
            %error,
            "cannot save the private key that decrypts exports"
        );
    }
    Some(key)
}

/// Reads the key, and creates none.
pub(crate) fn saved_key(state_dir: &Path) -> Option<PrivateKey> {
    PrivateKey::parse(Zeroizing::new(std::fs::read_to_string(state_dir.join(FILE)).ok()?).trim())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn key_survives_restarts_and_is_readable_by_its_owner_only() {
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path().join("state");
        let first = key(&state).unwrap();
        let mode = std::fs::metadata(state.join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(key(&state).unwrap().public(), first.public());
        std::fs::write(state.join(FILE), "?").unwrap();
        let second = key(&state).unwrap();
        assert_ne!(second.public(), first.public());
        assert_eq!(key(&state).unwrap().public(), second.public());
    }
}
