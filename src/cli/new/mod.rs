//! `quorate new DIRECTORY` writes a small site to start from. Its files are in `site/`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde_json::json;

use super::schema::Subject;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_base::ident::shown_up_to;
use quorate_exchange::deploys::SITE_FILE;
use quorate_fleet::CommandError;

const FILES: [(&str, &str); 5] = [
    (SITE_FILE, include_str!("site/site.yaml")),
    ("roles/base/role.yaml", include_str!("site/roles/base/role.yaml")),
    ("roles/web/role.yaml", include_str!("site/roles/web/role.yaml")),
    ("roles/web/server.conf", include_str!("site/roles/web/server.conf")),
    (".quorateignore", include_str!("site/.quorateignore")),
];

/// In the site, this line gets a name of its own.
const GRAPH: &str = "graph: site-00000000";

const SCHEMAS: [(&str, Subject); 2] =
    [("schema/site.json", Subject::Site), ("schema/role.json", Subject::Role)];

const IN_THE_DIRECTORY: &str =
    "Inside that directory, `check`, `plan`, `apply` and `deploy` need no path.";

const HELP: &str = "\
Examples:
  quorate new site/     create the directory site/, and write a site into it
  quorate new .         write a site into this directory, which must be empty

The new site has two roles, and demonstrates groups, variables, facts, a template file and a loop. \
It is safe to apply, because it only writes files below /tmp/quorate-demo. The files in schema/ \
let your editor complete and check YAML keys, and are left out of deploys.

Exit codes:
  0  success
  1  the directory is not empty, or a file cannot be written
  2  invalid command line";

/// Arguments of `new`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// Where to write the site: a new or empty directory
    directory: PathBuf,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let files = write_site(&args.directory)?;
    let steps = next_steps(&args.directory);
    if args.json {
        let directory = args.directory.to_string_lossy();
        let next = steps.map(|(_, command)| command);
        return Completed::json(
            &json!({"v": 1, "directory": directory, "files": files, "next": next}),
        );
    }
    let files: String = files.iter().map(|file| format!("  {file}\n")).collect();
    let steps = steps.map(|(purpose, command)| format!("  # {purpose}\n  {command}\n"));
    let directory = word(&args.directory);
    Ok(Completed::text(format!(
        "created a site in {directory}:\n{files}\nNext steps:\n{}\n{IN_THE_DIRECTORY}\n",
        steps.concat()
    )))
}

/// Writes all files, and returns their relative paths.
fn write_site(directory: &Path) -> Result<Vec<&'static str>, CommandError> {
    let failed = |verb: &str, path: &Path, why: io::Error| {
        CommandError::failed(format!("cannot {verb} {}: {why}", word(path)))
    };
    fs::create_dir_all(directory).map_err(|why| failed("create the directory", directory, why))?;
    if fs::read_dir(directory).map_err(|why| failed("read", directory, why))?.next().is_some() {
        let sentence = format!("{} is not empty; name a new or empty directory", word(directory));
        return Err(CommandError::failed(sentence));
    }
    // A host holds the undos of another graph, so two sites must not share a name.
    let graph = format!("graph: site-{:.8}", uuid::Uuid::new_v4().to_string());
    let files = FILES.into_iter().map(|(name, text)| (name, text.replace(GRAPH, &graph)));
    let schemas = SCHEMAS.into_iter().map(|(name, subject)| (name, subject.text()));
    let write = |(name, text): (&'static str, String)| {
        let path = directory.join(name);
        write_new(&path, &text).map(|()| name).map_err(|why| failed("write", &path, why))
    };
    files.chain(schemas).map(write).collect()
}

fn write_new(path: &Path, text: &str) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::create_new(path)?.write_all(text.as_bytes())
}

/// Commands to try, each after its purpose.
fn next_steps(directory: &Path) -> [(&'static str, String); 4] {
    let site = word(directory);
    [
        ("look for mistakes, after each edit", format!("quorate check {site}")),
        ("see where a value comes from", format!("quorate explain {site} web07 vars.workers")),
        (
            "apply the site once; it writes only below /tmp/quorate-demo",
            format!("quorate apply --local {site}"),
        ),
        ("with a cluster, see what a deploy would change", format!("quorate plan {site}")),
    ]
}

/// A path as one word for a shell, without control characters.
fn word(path: &Path) -> String {
    let text = shown_up_to(&path.to_string_lossy(), usize::MAX);
    let text = if text.starts_with('-') { format!("./{text}") } else { text };
    if text.chars().all(|c| c.is_alphanumeric() || "/._-+".contains(c)) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
