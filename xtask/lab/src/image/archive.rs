//! Packs image layers into an archive that the container engine can load.
//!
//! The archive is meant for `docker load`. With both Docker and Podman, loading the same bytes
//! always produces the same image. `docker import` would create a new image every time and leave
//! the old one behind.

use serde_json::json;
use sha2::{Digest, Sha256};

use super::files::Contents;
use super::layer::{Entries, Entry, tar};
use crate::project::NODE_IMAGE;

/// The name of the label that holds a digest of the image's content. Containers inherit this label
/// from their image.
pub(crate) const IMAGE_KEY: &str = "dev.quorate.image-key";
/// The image's labels other than [`IMAGE_KEY`]. A test checks that the Dockerfile sets the same
/// labels.
pub(crate) const LABELS: [(&str, &str); 1] = [("dev.quorate.schema", "1")];
/// Environment variables of the programs in a node.
pub(crate) const ENVIRONMENT: [&str; 2] =
    ["PATH=/usr/sbin:/usr/bin:/sbin:/bin", "QUORATE_IMAGE=node"];

/// How the engine runs the containers of an image.
#[derive(Debug)]
pub(crate) struct Runtime {
    /// Environment variables, each as `NAME=value`.
    pub environment: &'static [&'static str],
    /// The signal that asks the first process to end.
    pub(crate) stop_signal: &'static str,
}

const NODE: Runtime = Runtime { environment: &ENVIRONMENT, stop_signal: "SIGTERM" };

/// A layer as a tar archive, with the digest of that archive.
struct Layer {
    bytes: Vec<u8>,
    digest: String,
}

impl Layer {
    fn new(bytes: Vec<u8>) -> Layer {
        Layer { digest: hex::encode(Sha256::digest(&bytes)), bytes }
    }
}

/// An archive and its key, which is a digest of its content.
pub(crate) struct Built {
    /// A digest of the image's layers and architecture, as twelve hex digits.
    pub key: String,
    /// The image as a tar archive, in the format that `docker load` reads.
    pub bytes: Vec<u8>,
}

/// Builds the archive. The same content always produces the same bytes.
///
/// # Errors
/// Fails if a path does not fit into a tar archive.
pub(crate) fn build(contents: &Contents, arch: &str) -> anyhow::Result<Built> {
    let base = Layer::new(tar(&contents.base)?);
    let agent = Layer::new(tar(&contents.agent)?);
    let key = key(format!("{}{}{arch}", base.digest, agent.digest).as_bytes());
    let tags = [format!("{NODE_IMAGE}:{key}"), format!("{NODE_IMAGE}:latest")];
    let bytes = assemble(vec![base, agent], &NODE, arch, &key, &tags)?;
    Ok(Built { key, bytes })
}

/// Like [`build`], but without the agent's layer, and so without the tag `latest`.
pub(crate) fn lower_layer(contents: &Contents, arch: &str) -> anyhow::Result<Built> {
    let base = Layer::new(tar(&contents.base)?);
    let key = key(format!("{}{arch}", base.digest).as_bytes());
    let bytes = assemble(vec![base], &NODE, arch, &key, &[format!("{NODE_IMAGE}:{key}")])?;
    Ok(Built { key, bytes })
}

/// Packs the layers into an archive, using the given image key and tags.
///
/// # Errors
/// Fails if a path does not fit into a tar archive.
pub(crate) fn pack(
    contents: &Contents,
    arch: &str,
    key: &str,
    tags: &[String],
) -> anyhow::Result<Vec<u8>> {
    let layers = vec![tar(&contents.base)?, tar(&contents.agent)?];
    pack_layers(layers, &NODE, arch, key, tags)
}

/// Like [`pack`], for layers that are already tar archives. The lowest layer comes first.
///
/// # Errors
/// Fails if a path does not fit into a tar archive.
pub(crate) fn pack_layers(
    layers: Vec<Vec<u8>>,
    runtime: &Runtime,
    arch: &str,
    key: &str,
    tags: &[String],
) -> anyhow::Result<Vec<u8>> {
    assemble(layers.into_iter().map(Layer::new).collect(), runtime, arch, key, tags)
}

fn assemble(
    layers: Vec<Layer>,
    runtime: &Runtime,
    arch: &str,
    key: &str,
    tags: &[String],
) -> anyhow::Result<Vec<u8>> {
    let digests: Vec<&String> = layers.iter().map(|layer| &layer.digest).collect();
    let ids: Vec<String> = digests.iter().map(|digest| format!("sha256:{digest}")).collect();
    let paths: Vec<String> = digests.iter().map(|digest| format!("{digest}/layer.tar")).collect();
    let mut labels: serde_json::Map<String, serde_json::Value> =
        LABELS.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect();
    labels.insert(IMAGE_KEY.to_owned(), json!(key));
    let config = json!({
        "architecture": arch,
        "os": "linux",
        "created": "1970-01-01T00:00:00Z",
        "config": {
            "Env": runtime.environment,
            "Cmd": ["/bin/sh"],
            "WorkingDir": "/",
            "StopSignal": runtime.stop_signal,
            "Labels": labels,
        },
        "rootfs": {
            "type": "layers",
            "diff_ids": ids,
        },
        "history": vec![json!({"created": "1970-01-01T00:00:00Z"}); layers.len()],
    });
    let config = serde_json::to_vec(&config)?;
    let config_name = format!("{}.json", hex::encode(Sha256::digest(&config)));
    let manifest = json!([{
        "Config": config_name,
        "RepoTags": tags,
        "Layers": paths,
    }]);
    let mut entries = Entries::new();
    for Layer { bytes, digest } in layers {
        entries.insert(digest.clone(), Entry::Folder(0o755));
        entries.insert(format!("{digest}/layer.tar"), Entry::File(0o644, bytes));
    }
    entries.insert(config_name, Entry::File(0o644, config));
    entries.insert("manifest.json".to_owned(), Entry::File(0o644, serde_json::to_vec(&manifest)?));
    Ok(tar(&entries)?)
}

/// A digest of `bytes`, as twelve hex digits.
pub(crate) fn key(bytes: &[u8]) -> String {
    hex::encode(&Sha256::digest(bytes)[..6])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(agent: &[u8]) -> Contents {
        let file = |path: &str, bytes: &[u8]| {
            Entries::from([(path.to_owned(), Entry::File(0o755, bytes.to_vec()))])
        };
        Contents {
            base: file("usr/bin/etcd", b"etcd"),
            agent: file("usr/bin/quorate", agent),
            inputs: vec![],
        }
    }

    #[test]
    fn image_key_depends_only_on_the_contents() {
        let first = build(&contents(b"one"), "amd64").unwrap();
        let again = build(&contents(b"one"), "amd64").unwrap();
        assert_eq!((&first.key, &first.bytes), (&again.key, &again.bytes));
        assert_eq!(first.key.len(), 12);
        assert_ne!(first.key, build(&contents(b"two"), "amd64").unwrap().key);
        assert_ne!(first.key, build(&contents(b"one"), "arm64").unwrap().key);
    }

    #[test]
    fn early_image_has_the_lower_layer_and_is_not_latest() {
        let manifest = |built: Built| -> serde_json::Value {
            let mut archive = tar::Archive::new(built.bytes.as_slice());
            let mut entries = archive.entries().unwrap().map(Result::unwrap);
            let entry = entries.find(|entry| entry.path().unwrap().ends_with("manifest.json"));
            serde_json::from_reader(entry.unwrap()).unwrap()
        };
        let whole = manifest(build(&contents(b"one"), "amd64").unwrap());
        let early = lower_layer(&contents(b""), "amd64").unwrap();
        let tag = format!("{NODE_IMAGE}:{}", early.key);
        let early = manifest(early);
        assert_eq!(early[0]["Layers"], json!([whole[0]["Layers"][0]]));
        assert_eq!(early[0]["RepoTags"], json!([tag]));
    }

    #[test]
    fn every_part_that_the_manifest_names_is_in_the_archive() {
        let built = build(&contents(b"one"), "amd64").unwrap();
        let mut archive = tar::Archive::new(built.bytes.as_slice());
        let mut parts = std::collections::BTreeMap::new();
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            let mut bytes = Vec::new();
            std::io::Read::read_to_end(&mut entry, &mut bytes).unwrap();
            parts.insert(entry.path().unwrap().display().to_string(), bytes);
        }
        let manifest: serde_json::Value = serde_json::from_slice(&parts["manifest.json"]).unwrap();
        let config = manifest[0]["Config"].as_str().unwrap();
        let config: serde_json::Value = serde_json::from_slice(&parts[config]).unwrap();
        let layers = manifest[0]["Layers"].as_array().unwrap();
        assert_eq!(layers.len(), 2);
        for (layer, id) in layers.iter().zip(config["rootfs"]["diff_ids"].as_array().unwrap()) {
            let digest = hex::encode(Sha256::digest(&parts[layer.as_str().unwrap()]));
            assert_eq!(id.as_str().unwrap(), format!("sha256:{digest}"));
        }
        assert_eq!(config["config"]["Labels"]["dev.quorate.image-key"], built.key.as_str());
    }
}
