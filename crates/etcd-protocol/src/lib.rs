//! Supplies `etcd-client` with the Rust code that is generated from etcd's protocol files.
//!
//! The build script of `etcd-client` usually generates this code with `tonic-prost-build` and the
//! program `protoc`, which few machines have. This crate replaces `tonic-prost-build` in the
//! workspace. It offers the functions that the build script needs. Instead of generating code, it
//! copies the files from `generated/`.
//!
//! The build fails if the protocol files of `etcd-client` have changed since `generated/` was made.
//! In that case, run `crates/etcd-protocol/generate`.

use std::io::{Error, Result};
use std::path::{Path, PathBuf};

/// The digest of the protocol files that `generated/` was made from.
const PROTOCOL: &str = include_str!("../generated/protocol.digest");

/// The generated files, with the names that `etcd-client` uses.
const GENERATED: [(&str, &str); 5] = [
    ("authpb.rs", include_str!("../generated/authpb.rs")),
    ("etcdserverpb.rs", include_str!("../generated/etcdserverpb.rs")),
    ("mvccpb.rs", include_str!("../generated/mvccpb.rs")),
    ("v3electionpb.rs", include_str!("../generated/v3electionpb.rs")),
    ("v3lockpb.rs", include_str!("../generated/v3lockpb.rs")),
];

/// Replaces `tonic_prost_build::configure`.
#[must_use]
pub fn configure() -> Builder {
    Builder { server: false }
}

/// The settings that the build script of `etcd-client` uses.
#[derive(Debug)]
pub struct Builder {
    server: bool,
}

impl Builder {
    /// Sets whether to generate server code. Only `false` is supported.
    #[must_use]
    pub fn build_server(self, server: bool) -> Self {
        Builder { server }
    }

    /// Writes the generated code to the directory in `OUT_DIR`.
    ///
    /// # Errors
    /// Fails if the protocol files have changed since the code was generated. Also fails if a file
    /// cannot be read or written.
    pub fn compile_protos(
        self,
        protocol: &[impl AsRef<Path>],
        _: &[impl AsRef<Path>],
    ) -> Result<()> {
        if self.server {
            return Err(Error::other("etcd-protocol has no code for servers"));
        }
        let found = digest(protocol)?;
        if found != PROTOCOL.trim() {
            let text = format!(
                "the protocol files of this version of etcd-client have the digest {found}, and \
                 the generated code was made from {}; run crates/etcd-protocol/generate, or build \
                 with --locked",
                PROTOCOL.trim()
            );
            return Err(Error::other(text));
        }
        let folder = std::env::var_os("OUT_DIR").map(PathBuf::from);
        let folder = folder.ok_or_else(|| Error::other("cargo names no OUT_DIR"))?;
        GENERATED.iter().try_for_each(|(name, code)| std::fs::write(folder.join(name), code))
    }
}

/// Hashes the contents of `files` in the given order. The hash is 64-bit FNV-1a, which is enough to
/// detect changes and needs no library.
fn digest(files: &[impl AsRef<Path>]) -> Result<String> {
    let mut digest = 0xcbf2_9ce4_8422_2325_u64;
    for file in files {
        for byte in std::fs::read(file)? {
            digest = (digest ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }
    Ok(format!("{digest:016x}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_protocol_files_are_rejected() {
        let file = std::env::temp_dir().join(format!("protocol-{}", std::process::id()));
        std::fs::write(&file, "message Other {}").unwrap();
        let refusal = configure().build_server(false).compile_protos(&[&file], &["."]);
        std::fs::remove_file(&file).unwrap();
        let refusal = refusal.unwrap_err().to_string();
        assert!(refusal.contains("run crates/etcd-protocol/generate"), "{refusal}");
    }
}
