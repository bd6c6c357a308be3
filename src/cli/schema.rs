//! `quorate schema` prints the JSON Schema of graph files, sites or roles, for editors.

use std::path::PathBuf;

use super::outcome::{CommandResult, Completed};
use crate::fleet::CommandError;
use quorate_site::yaml;

const EXAMPLES: &str = "\
Examples:
  quorate schema --output quorate.json
  quorate schema --of site --output site.json
  quorate schema --of role --output role.json

Save the schema next to your graph files. To use it in an editor, put this comment on the first \
line of each graph file:
  # yaml-language-server: $schema=quorate.json

Text editors use the schema for autocompletion, and to check names and types. `quorate check` \
finds more mistakes: duplicate names, edges to missing resources, cycles, and invalid \
values of fields.";

/// Arguments of `schema`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// The files that the schema describes
    #[arg(long, value_name = "FILES", default_value = "graph")]
    of: Subject,
    /// Write to this file instead of standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// The files that a schema describes.
#[derive(Clone, Copy, clap::ValueEnum)]
pub(super) enum Subject {
    /// Graph files without `language`
    Graph,
    /// Graph files that start with `language`
    Site,
    /// The files roles/ROLE/role.yaml of a site
    Role,
}

impl Subject {
    /// The schema, as the text of a file.
    pub(super) fn text(self) -> String {
        let schema = match self {
            Subject::Graph => yaml::schema(),
            Subject::Site => yaml::site_schema(),
            Subject::Role => yaml::role_schema(),
        };
        format!("{schema:#}\n")
    }
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let text = args.of.text();
    let Some(path) = &args.output else {
        return Ok(Completed::text(text));
    };
    std::fs::write(path, text).map_err(CommandError::of(format!("write {}", path.display())))?;
    Ok(Completed::default())
}
