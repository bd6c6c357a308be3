//! `quorate explain DIRECTORY HOST [SUBJECT]` says where a value or a resource of a site comes
//! from.

use std::fmt::Write as _;
use std::path::PathBuf;

use super::agents::Which;
use super::check;
use super::flags::{Flag, Shared as _};
use super::inventory::{self, Listed};
use super::outcome::{CommandResult, Completed};
use super::request::document;
use quorate_base::diag::{Diagnostic, nearest};
use quorate_base::ident::{HostName, shown, shown_up_to};
use quorate_base::stderr::tell;
use quorate_fleet::CommandError;
use quorate_fleet::findings::Findings;
use quorate_site::expand::{self, Memo, ResourceStory, Story, VariableStory};

/// The maximum length of a line, in characters. JSON has the whole values.
const LINE_MAX: usize = 1_000;

const HELP: &str = "\
Examples:
  quorate explain site/ web07               list the resources of web07
  quorate explain site/ web07 vars.workers  show how a variable gets its value
  quorate explain site/ web07 'svc[nginx]'  show a resource, or why it is absent
  quorate explain site/ web07 role:web      list the resources of a role
  quorate explain --label env=prod site/ web31
                                            try a host that does not exist yet

The command gets the host's labels and facts from the agent on this machine. If no agent runs \
here, pass --hosts. For an unknown host, the command uses the facts of this machine. A secret \
appears as <secret NAME>. A value that the host reads from a file or a command (an `output` \
resource) appears as <output NAME>.

Exit codes:
  0  success
  1  the site has mistakes for this host, or SUBJECT does not exist
  2  invalid command line";

/// Arguments of `explain`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// The directory of the site, or its graph file
    #[arg(value_name = "DIRECTORY")]
    site: PathBuf,
    /// The host for which to evaluate the site
    #[arg(value_parser = HostName::parse)]
    host: HostName,
    /// What to explain: vars.NAME, KIND[NAME], rule:ID or role:ROLE [default: all resources]
    subject: Option<String>,
    /// Read labels and facts from this file, which contains the output of `quorate host list
    /// --json`
    #[arg(long, value_name = "FILE")]
    hosts: Option<PathBuf>,
    /// Give the host this label
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    #[arg(shared = Flag::Json)]
    json: bool,
    #[command(flatten)]
    which: Which,
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

fn host(args: &Args) -> Result<Listed, String> {
    let known = match &args.hosts {
        Some(path) => inventory::of_file(path)?,
        None => inventory::of_agent(&args.which).unwrap_or_default(),
    };
    let near = nearest(args.host.as_str(), known.iter().map(|host| host.me.host.as_str()));
    let near = near.map(|name| format!("; did you mean {name}?")).unwrap_or_default();
    let mut host = known.into_iter().find(|host| host.me.host == args.host).unwrap_or_else(|| {
        let name = &args.host;
        tell(format_args!(
            "note: {name} is not known, so it gets the facts of this machine{near}\n"
        ));
        Listed::like_this_machine(args.host.clone())
    });
    host.me.labels.extend(args.label.iter().cloned());
    Ok(host)
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let path = check::graph_file(&args.site, Some(&args.host));
    let text = (!quorate_fleet::paths::is_program(&path)).then(|| check::read_graph(&path));
    let text = text.transpose().map_err(CommandError::failed)?;
    if !text.as_deref().is_none_or(expand::is_site) {
        let why = "does not start with `language`; `quorate graph` shows its resources";
        return Err(CommandError::failed(format!("{} {why}", path.display())));
    }
    let reading = check::read_source(&path, text).map_err(CommandError::failed)?;
    let mut findings = Findings::default();
    findings.add(None, &reading.sources, &reading.findings);
    let Some(source) = reading.source else {
        tell(findings.report(Diagnostic::is_error).1);
        return Err(CommandError::already_printed());
    };
    let host = host(args).map_err(CommandError::failed)?;
    let expansion = source.for_host(host.host(), &mut Memo::default());
    findings.add(Some(&args.host), &reading.sources, &expansion.findings);
    let (errors, report) = findings.report(Diagnostic::is_error);
    tell(report);
    let story = source.explain(host.host(), args.subject.as_deref()).map_err(|found| {
        if expansion.findings.contains(&found) {
            return CommandError::already_printed();
        }
        let help = found.help.map(|help| format!("; {help}")).unwrap_or_default();
        CommandError::failed(shown_up_to(&format!("{}{help}", found.message), LINE_MAX))
    })?;
    let text = match args.json {
        true => document(&Document { v: 1, host: args.host.as_str(), story })?,
        false => {
            render(args, &story).lines().map(|line| shown_up_to(line, LINE_MAX) + "\n").collect()
        }
    };
    Ok(Completed::text(text).failed_if(!errors.is_empty()))
}

#[derive(serde::Serialize)]
struct Document<'a> {
    v: u32,
    host: &'a str,
    #[serde(flatten)]
    story: Story,
}

fn render(args: &Args, story: &Story) -> String {
    let (host, subject) = (&args.host, args.subject.as_deref().unwrap_or_default());
    match story {
        Story::Variable(VariableStory { value, steps, readers }) => {
            let value = value.as_ref().map_or("has no value".to_owned(), |it| format!("is {it}"));
            let rows = steps.iter().map(|step| [&*step.place, &step.cause, &step.result]);
            let readers = readers.iter().map(|reader| format!("read by {reader}\n"));
            format!(
                "{subject} {value} on {host}\n{}{}",
                columns("  ", rows),
                String::from_iter(readers)
            )
        }
        Story::Absent(reasons) => {
            let reasons = reasons.iter().map(|reason| format!("  {reason}\n"));
            format!("{subject} is absent on {host}\n{}", String::from_iter(reasons))
        }
        Story::Resources(all) if all.is_empty() => format!("{host} has no resources\n"),
        Story::Resources(all) if args.subject.is_none() || subject.starts_with("role:") => {
            let ids: Vec<String> = all.iter().map(|it| shown_up_to(&it.id, LINE_MAX)).collect();
            let rows = all.iter().zip(&ids).map(|(resource, id)| {
                [id, resource.role.as_deref().unwrap_or("-"), &resource.place]
            });
            columns("", [["RESOURCE", "ROLE", "DECLARED AT"]].into_iter().chain(rows))
        }
        Story::Resources(all) => all.iter().map(|resource| details(resource, host)).collect(),
    }
}

fn details(resource: &ResourceStory, host: &HostName) -> String {
    let ResourceStory { id, place, role, used_at, item, inputs, fields } = resource;
    let role = role
        .iter()
        .zip(used_at)
        .map(|(role, at)| ("role", format!("{}, used at {at}", shown(role))));
    let inputs = inputs.iter().map(|(name, value)| {
        ("reads", format!("{name} = {}", value.as_deref().unwrap_or("no value")))
    });
    let fields = fields.iter().map(|(name, value)| ("field", format!("{name}: {value}")));
    let rows = [("declared", place.clone())].into_iter().chain(role);
    let rows = rows.chain(item.clone().map(|item| ("item", item))).chain(inputs).chain(fields);
    let rows: Vec<(&str, String)> = rows.collect();
    format!("{id} on {host}\n{}", columns("  ", rows.iter().map(|(what, text)| [*what, text])))
}

/// Aligns rows. Each line starts with `indent`.
fn columns<'a, const N: usize>(
    indent: &str,
    rows: impl Iterator<Item = [&'a str; N]> + Clone,
) -> String {
    let width = |at: usize| rows.clone().map(|row| row[at].chars().count()).max().unwrap_or(0);
    let widths: [usize; N] =
        std::array::from_fn(|at| if at + 1 < N { width(at).min(80) } else { 0 });
    rows.fold(String::new(), |mut text, row| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        writeln!(text, "{indent}{}", cells.collect::<Vec<_>>().join("  ")).expect("a string grows");
        text
    })
}
