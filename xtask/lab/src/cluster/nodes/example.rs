//! `cluster up --example`: copies the initial files of an example into its nodes.

use crate::cluster::find;
use crate::cluster::inside::copy;
use crate::cluster::plan::example::Example;
use crate::engine::Engine;
use crate::paths::{self, Exit};
use crate::ui::Ui;

/// Copies the initial files of an example into its nodes. Overwrites existing files.
///
/// # Errors
/// Fails if a file cannot be read or copied.
pub(crate) async fn put(
    engine: &Engine,
    cluster: &str,
    example: Option<&Example>,
    ui: &Ui,
) -> anyhow::Result<()> {
    let Some(example) = example else { return Ok(()) };
    for file in &example.files {
        let bytes = std::fs::read(paths::root().join(&file.path))
            .map_err(|why| Exit::error(Exit::FAILED, format!("{}: {why}", file.path)))?;
        for (_, container) in find::nodes(engine, cluster, &file.nodes).await? {
            copy::put(engine, &container, &file.to, &bytes, 0o644).await?;
        }
        ui.line("copied", &file.line());
    }
    ui.line("follow", &example.page);
    Ok(())
}
