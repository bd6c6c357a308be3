//! Removes images that no node runs any more. They would otherwise pile up, because each change of
//! the agent creates a new image. The two newest unused images are kept, and so are images that a
//! user has tagged. A command also keeps each image that it has needed itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use super::archive::IMAGE_KEY;
use super::stamp;
use crate::engine::{Answer, Container, Engine, Image};
use crate::project::{DEBIAN_IMAGE, LOCAL_IMAGE, NODE_IMAGE, TOOLS_IMAGE};

/// How many of the newest unused images are kept.
const KEPT: usize = 2;
/// The file with the tags that were loaded, the newest last. Podman does not report when an image
/// was tagged.
const LOADED: &str = "loaded.json";
/// The number of tags in that file. Far fewer images exist at any time.
const LOADED_MAX: usize = 200;
/// The names, without tags, of the images that this toolkit builds.
const NAMES: [&str; 4] = [NODE_IMAGE, DEBIAN_IMAGE, TOOLS_IMAGE, LOCAL_IMAGE];

/// The tags of the images that this process has needed. The chapters of a book take turns with more
/// than [`KEPT`] images, and one of them may be about to create its nodes.
static NEEDED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Makes sure that this process does not remove the image when it loads another one.
pub(super) fn keep(tag: &str) {
    NEEDED.lock().unwrap_or_else(PoisonError::into_inner).insert(tag.to_owned());
}

fn is_needed(tag: &str) -> bool {
    NEEDED.lock().unwrap_or_else(PoisonError::into_inner).contains(tag)
}

/// Returns the tags of the images that can be removed: node images and helper images that no
/// container uses. The newest unused images of each kind are kept. [`KEPT`] says how many.
///
/// # Errors
/// Fails if the engine cannot list its images or containers.
pub(crate) async fn tags(engine: &Engine) -> Answer<Vec<String>> {
    let loaded: Vec<String> = stamp::read(LOADED).unwrap_or_default();
    let mut dated = Vec::new();
    for image in engine.images().await?.into_iter().filter(ours) {
        let tagged = engine.image_tagged(&image.id).await?;
        let place = loaded.iter().rposition(|tag| image.tags.contains(tag));
        let is_dated = !tagged.is_empty() && !tagged.starts_with("0001");
        // An image of unknown age might be new, so skip it.
        if is_dated || place.is_some() {
            dated.push(((tagged, place), image));
        }
    }
    dated.sort_by(|(one, _), (other, _)| other.cmp(one));
    let images: Vec<Image> = dated.into_iter().map(|(_, image)| image).collect();
    Ok(old(&images, &engine.containers().await?))
}

/// Removes old images, after the image with the tag `new` was loaded. Ignores errors, because
/// `cluster gc` tries again and reports them.
pub(super) async fn remove(engine: &Engine, new: &str) {
    let mut loaded: Vec<String> = stamp::read(LOADED).unwrap_or_default();
    loaded.push(new.to_owned());
    loaded.drain(..loaded.len().saturating_sub(LOADED_MAX));
    stamp::write(LOADED, &loaded);

    for tag in tags(engine).await.unwrap_or_default().iter().filter(|tag| !is_needed(tag)) {
        drop(engine.remove_image(tag).await);
    }
}

/// Whether quorate created the image and no user has added a tag to it.
fn ours(image: &Image) -> bool {
    let own = |tag: &String| tag.rsplit_once(':').is_some_and(|(name, _)| NAMES.contains(&name));
    image.labels.contains_key(IMAGE_KEY) && image.tags.iter().all(own)
}

/// Selects the tags of old, unused images. `images` must be sorted with the newest image first.
fn old(images: &[Image], containers: &[Container]) -> Vec<String> {
    let used = |image: &Image| {
        let key = image.labels.get(IMAGE_KEY).filter(|key| !key.is_empty());
        containers.iter().any(|c| {
            c.image == image.id
                || image.tags.contains(&c.image)
                || (key.is_some() && c.labels.get(IMAGE_KEY) == key)
        })
    };
    let mut kept: BTreeMap<&str, usize> = BTreeMap::new();
    let old = images.iter().filter(|image| !used(image)).filter(|image| {
        // Count node images and helper images separately.
        let tag = image.tags.first().map(String::as_str).unwrap_or_default();
        let count = kept.entry(tag.rsplit_once(':').map_or(tag, |(name, _)| name)).or_default();
        *count += 1;
        *count > KEPT
    });
    old.flat_map(|image| image.tags.iter().cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Labels, State};

    fn image(key: &str) -> Image {
        Image {
            id: format!("sha256:{key}"),
            tags: vec![format!("localhost/quorate-node:{key}")],
            labels: [(IMAGE_KEY.to_owned(), key.to_owned())].into(),
            size: 1,
        }
    }

    #[test]
    fn image_with_a_users_tag_is_not_ours() {
        assert!(ours(&image("a")));
        assert!(!ours(&Image { labels: Labels::new(), ..image("a") }));
        let mut named = image("a");
        named.tags.push("me/keep:1".to_owned());
        assert!(!ours(&named));
    }

    #[test]
    fn the_newest_unused_images_stay() {
        let images = ["d", "c", "b", "a"].map(image);
        assert_eq!(old(&images, &[]).len(), 2);
        let container = Container {
            id: String::new(),
            name: "quorate-demo-h1".to_owned(),
            image: "localhost/quorate-node:b".to_owned(),
            labels: Labels::new(),
            state: State::Exited,
            created: 0,
        };
        assert_eq!(old(&images, &[container]), ["localhost/quorate-node:a"]);
    }
}
