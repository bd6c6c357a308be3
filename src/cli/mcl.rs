//! What the commands share for programs in mcl.

use std::path::Path;

use quorate_fleet::paths::{has_graph, is_named_as_program};

/// The flags with which mgmt fetches modules.
#[derive(clap::Args)]
#[group(skip)]
pub(super) struct Downloads {
    #[arg(long, hide = true)]
    download: bool,
    #[arg(long, hide = true)]
    update: bool,
    #[arg(long, hide = true, value_name = "DIR")]
    module_path: Option<String>,
}

impl Downloads {
    pub(super) fn reject(&self) -> Result<(), String> {
        let flags = [
            ("--download", self.download),
            ("--update", self.update),
            ("--module-path", self.module_path.is_some()),
        ];
        let next = "copy each module to modules/HOST/PATH/ beside the program";
        let given = flags.iter().find(|(_, is_given)| *is_given);
        given.map_or(Ok(()), |(flag, _)| Err(format!("{flag} is not supported; {next}")))
    }
}

/// Rejects a graph file or a site where only a program can go.
pub(super) fn must_not_be_yaml(path: &Path) -> Result<(), String> {
    // Reading a stream could block.
    if (path.is_file() || path.is_dir()) && !is_named_as_program(path) && has_graph(path) {
        return Err(format!("{} is YAML, not mcl; use `quorate run yaml`", path.display()));
    }
    Ok(())
}
