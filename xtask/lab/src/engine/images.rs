//! Loads, pulls, finds, lists and removes images.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bollard::query_parameters as query;
use futures_util::StreamExt;

use super::objects::{gone, labels};
use super::{Answer, Backend, Engine, EngineError, Image, Labels, Trouble, without_time_limit};

impl Engine {
    /// Creates an image for nodes that run as plain processes. Such an image is a folder with
    /// copies of the programs. The parameter `tag` is the image's name.
    pub(crate) fn store_programs(
        &self,
        tag: &str,
        labels: Labels,
        programs: &BTreeMap<&'static str, PathBuf>,
    ) -> Answer<()> {
        match &self.backend {
            Backend::Docker(_) => Err(EngineError::other(
                "programs can be stored only for nodes that run as processes",
            )),
            Backend::Local(local) => local.store_image(tag, labels, programs),
        }
    }

    /// Loads an image from an archive in Docker's format. If an older image has the same tag, the
    /// new image takes over that tag.
    pub(crate) async fn load_image(&self, archive: Vec<u8>) -> Answer<()> {
        let docker = match &self.backend {
            Backend::Docker(docker) => without_time_limit(docker),
            Backend::Local(_) => return Err(unpacked()),
        };
        let options = query::ImportImageOptionsBuilder::new().quiet(true).build();
        let mut steps =
            std::pin::pin!(docker.import_image(options, bollard::body_full(archive.into()), None));
        while let Some(step) = steps.next().await {
            step?;
        }
        Ok(())
    }

    /// Downloads an image from its registry, without a login.
    pub(crate) async fn pull(&self, name: &str) -> Answer<()> {
        let Backend::Docker(docker) = &self.backend else { return Err(unpacked()) };
        let docker = without_time_limit(docker);
        // Without a tag or a digest, the engine would pull every tag.
        let is_exact = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
        let name = if is_exact { name.to_owned() } else { format!("{name}:latest") };
        let options = query::CreateImageOptionsBuilder::new().from_image(&name).build();
        let mut steps = std::pin::pin!(docker.create_image(Some(options), None, None));
        while let Some(step) = steps.next().await {
            step?;
        }
        Ok(())
    }

    /// Tags an image. This also updates the image's "last tagged" time, even if the tag already
    /// exists. `cluster gc` uses that time as the image's age, because the engine does not record
    /// when an image was loaded.
    pub(crate) async fn tag_image(&self, image: &str, repository: &str, tag: &str) -> Answer<()> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(_) => return Err(unpacked()),
        };
        let options = query::TagImageOptionsBuilder::new().repo(repository).tag(tag).build();
        Ok(docker.tag_image(image, Some(options)).await?)
    }

    /// The time when the image was last tagged, in RFC 3339 and UTC. These strings sort
    /// chronologically.
    pub(crate) async fn image_tagged(&self, id: &str) -> Answer<String> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.image_tagged(id),
        };
        let seen = docker.inspect_image(id, None::<query::InspectImageOptions>).await?;
        let time = seen.metadata.and_then(|metadata| metadata.last_tag_time);
        Ok(time.unwrap_or_default())
    }

    /// Size in bytes of the image with this tag. `None` if it does not exist.
    pub(crate) async fn image_size(&self, tag: &str) -> Answer<Option<i64>> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.image_size(tag),
        };
        match docker
            .inspect_image(tag, None::<query::InspectImageOptions>)
            .await
            .map_err(EngineError::from)
        {
            Ok(seen) => Ok(Some(seen.size.unwrap_or_default())),
            Err(failure) if failure.trouble == Trouble::Missing => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// The ID of the image with this name. `None` if it does not exist.
    pub(crate) async fn image_id(&self, name: &str) -> Answer<Option<String>> {
        let Backend::Docker(docker) = &self.backend else { return Err(unpacked()) };
        match docker
            .inspect_image(name, None::<query::InspectImageOptions>)
            .await
            .map_err(EngineError::from)
        {
            Ok(image) => Ok(image.id),
            Err(failure) if failure.trouble == Trouble::Missing => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Creates a container without a network that runs `script`. Does not start it.
    pub(crate) async fn create_installer(
        &self,
        image: &str,
        script: &str,
        labels: &Labels,
    ) -> Answer<String> {
        let Backend::Docker(docker) = &self.backend else { return Err(unpacked()) };
        let body = bollard::models::ContainerCreateBody {
            image: Some(image.to_owned()),
            cmd: Some(["/bin/sh", "-c", script].map(str::to_owned).to_vec()),
            labels: Some(labels.clone().into_iter().collect()),
            host_config: Some(self.limits().await?.fit(bollard::models::HostConfig {
                network_mode: Some("none".to_owned()),
                ..Default::default()
            })),
            ..Default::default()
        };
        Ok(docker.create_container(None::<query::CreateContainerOptions>, body).await?.id)
    }

    /// Saves the files of a stopped container as an image. The image gets an empty value for each
    /// of `labels`, because the engine cannot remove the labels of the container.
    pub(crate) async fn commit(
        &self,
        id: &str,
        (repository, tag): (&str, &str),
        labels: &Labels,
    ) -> Answer<()> {
        let Backend::Docker(docker) = &self.backend else { return Err(unpacked()) };
        let docker = without_time_limit(docker);
        let options = query::CommitContainerOptionsBuilder::new().container(id);
        let config = bollard::models::ContainerConfig {
            cmd: Some(vec!["/bin/sh".to_owned()]),
            labels: Some(labels.keys().map(|name| (name.clone(), String::new())).collect()),
            ..Default::default()
        };
        docker.commit_container(options.repo(repository).tag(tag).build(), config).await?;
        Ok(())
    }

    /// All images.
    pub(crate) async fn images(&self) -> Answer<Vec<Image>> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.images(),
        };
        let listed = docker.list_images(None::<query::ListImagesOptions>).await?;
        let image = |i: bollard::models::ImageSummary| Image {
            id: i.id,
            tags: i.repo_tags,
            labels: labels(Some(i.labels)),
            size: i.size,
        };
        Ok(listed.into_iter().map(image).collect())
    }

    /// Removes a tag. Removing the last tag also removes the image. Succeeds if the tag does not
    /// exist. If a container of any user still uses the image, the image is kept and the result is
    /// `false`.
    pub(crate) async fn remove_image(&self, tag: &str) -> Answer<bool> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker,
            Backend::Local(local) => return local.remove_image(tag),
        };
        let options = query::RemoveImageOptionsBuilder::new().build();
        match gone(docker.remove_image(tag, Some(options), None).await.map(|_| ())) {
            Err(failure) if failure.trouble == Trouble::Conflict => Ok(false),
            other => other.map(|()| true),
        }
    }
}

fn unpacked() -> EngineError {
    EngineError::other("cannot load or tag container images without Docker or Podman")
}
