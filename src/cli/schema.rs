//! `quorate schema` prints the JSON Schema of sites, roles or plain graph files, for editors.

use std::path::PathBuf;

use super::outcome::{CommandResult, Completed};
use quorate_fleet::CommandError;
use quorate_site::yaml;

const EXAMPLES: &str = "\
Examples:
  quorate schema --output site.json
  quorate schema --of role --output role.json

To use a schema in an editor, put a comment with its path on the first line of the file:
  # yaml-language-server: $schema=site.json

For a new site, `quorate new` writes the schemas and adds these comments.

Editors use the schema to complete and check keys and values. `quorate check` finds more mistakes, \
such as references to missing resources, cycles and conflicts.

Exit codes:
  0  success
  1  the file cannot be written
  2  invalid command line";

/// Arguments of `schema`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// The files that the schema describes
    #[arg(long, value_name = "FILES", default_value = "any")]
    of: Subject,
    /// Write to this file instead of standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// The files that a schema describes.
#[derive(Clone, Copy, clap::ValueEnum)]
pub(super) enum Subject {
    /// Sites, and graph files without the key `language`
    Any,
    /// Graph files without the key `language`
    Graph,
    /// Graph files that start with the key `language`
    Site,
    /// The files roles/ROLE/role.yaml of a site
    Role,
}

impl Subject {
    /// The schema, as the text of a file.
    pub(super) fn text(self) -> String {
        let schema = match self {
            Subject::Any => yaml::editor_schema(),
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
