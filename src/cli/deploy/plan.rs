//! `quorate plan` and `quorate deploy --dry-run` show what a deploy would change on each host.

use std::path::PathBuf;
use std::time::Duration;

use super::{
    Output, READ_EXIT_CODES, Submit, accept, chosen, live, read_source, show, some_host_follows,
    steps, with_new,
};
use crate::cli::confirmation;
use crate::cli::connection::Connection;
use crate::cli::flags::{self, Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_base::duration;
use quorate_base::stderr::tell;
use quorate_fleet::CommandError;
use quorate_fleet::connection::Connected;
use quorate_fleet::deploy::secrets::Secrets;
use quorate_fleet::deploy::{destructive_text, names, source};
use quorate_fleet::known::Known;
use quorate_fleet::plan::check::{
    ANSWER_LIMIT, Change, Checked, Depth, HostAnswers, check, returning_changes,
};
use quorate_fleet::rollout::steps::Step;

const EXAMPLES: &str = "\
Examples:
  quorate plan                       plan the site in this directory
  quorate plan --diff --on h1 site/  show the lines that would change on h1
  quorate plan --live                also ask the hosts for a dry run";

/// Arguments of `plan`.
#[derive(clap::Args)]
#[command(after_help = format!("{EXAMPLES}\n\n{READ_EXIT_CODES}"))]
pub(in crate::cli) struct Plan {
    /// The directory to compare with the newest deploy [default: the current directory]
    directory: Option<PathBuf>,
    /// Limit the plan to these hosts
    #[arg(shared = Flag::On)]
    on: Vec<String>,
    /// Also show the changed lines
    #[arg(long)]
    diff: bool,
    /// Also ask each host for a dry run, which compares the site with the host's actual state. A
    /// dry run executes the site's test commands, such as `ifcmd`, so your login must be allowed to
    /// deploy. A host skips each unedited resource that it already watches for changes
    #[arg(long)]
    live: bool,
    /// Decrypt new secrets with the private key in this file, so that the plan can check the keys
    /// of a map, and the dry runs of --live can use them
    #[arg(long, env = "QUORATE_AGE_IDENTITY", value_name = "FILE")]
    age_identity: Option<PathBuf>,
    /// How long to wait for the dry runs
    #[arg(long, value_name = "DURATION", default_value = "1m", requires = "live")]
    #[arg(value_parser = flags::seconds(1..=3600))]
    wait: Duration,
    /// Make the plan even if a resource uses an incomplete file, such as an empty Git submodule, a
    /// Git LFS pointer or a file with a merge conflict
    #[arg(long)]
    allow_incomplete: bool,
    #[arg(shared = Flag::Json)]
    json: bool,
    /// The flags of `deploy --dry-run` that the advised command must keep, each after a space.
    #[arg(skip)]
    rollout_flags: String,
    #[arg(skip)]
    steps: Vec<Step>,
    #[command(flatten)]
    connection: Connection,
}

impl Plan {
    /// The plan for `deploy --dry-run`.
    pub(super) fn of_deploy(
        directory: Option<PathBuf>,
        submit: Submit,
        output: &Output,
        connection: Connection,
    ) -> Self {
        let mut rollout_flags = show::steps_flag(&submit.steps);
        if let Some(time) = submit.healthy_for {
            rollout_flags += &format!(" --healthy-for {}", duration::format(time));
        }
        if submit.require_online {
            rollout_flags += " --require-online";
        }

        Plan {
            directory,
            on: submit.on,
            diff: submit.diff,
            live: false,
            age_identity: submit.age_identity,
            wait: output.wait(),
            allow_incomplete: submit.allow_incomplete,
            json: output.json,
            rollout_flags,
            steps: submit.steps,
            connection,
        }
    }

    pub(super) async fn run(&self) -> CommandResult {
        let path = flags::site(self.directory.as_deref())?;
        source::must_exist(&path).map_err(|error| super::with_host_hint(error, &path))?;
        let connected = self.connect().await?;
        let store = &*connected.store;
        let known = Known::read(store).await?;
        let mut source = read_source(&path, &self.on, self.allow_incomplete, &known)?;
        source.checkout = source::checkout(&path);
        some_host_follows(&known, &connected)?;
        let on = chosen(&self.on, &source, &known)?;
        steps::resolve(&self.steps, on.as_deref(), Some(&source.directory), &known)?;

        // The check needs the keys of the secrets that hold a map, which sealing adds.
        let secrets = Secrets::of(&source, &known, store).await?;
        if secrets.has_map() {
            let identity = self.age_identity.as_deref();
            identity.iter().try_for_each(|identity| source.must_lack(identity))?;
            match secrets.seal(&source.directory, identity, &[]).await {
                Ok(sealed) => source.directory = sealed,
                Err(error) => tell(format_args!(
                    "warning: the keys of the secrets are not checked: {}\n",
                    error.sentence
                )),
            }
        }

        let (id, after) = with_new(&known, &source.directory, on.clone(), &connected.by);
        let change = Change::new(&after, Some((id, &source)), Depth::Changes);
        let mut checked = check(store, &known, change).await?;
        accept(&checked, &source.directory, self.json)?;
        tell(&checked.warnings);
        tell(returning_changes(store, &known, &source.directory, &checked.hosts).await?);
        tell(checked.turn_warnings(&known));
        tell(destructive_text::warnings(&checked.harms));

        let changed = secrets.changed_keys();
        if !changed.is_empty() {
            let hosts = names(&changed);
            tell(format_args!(
                "warning: the key of {hosts} has changed; the deploy needs --accept-new-key\n"
            ));
        }
        if checked.has_questions() {
            // Only the secrets that the hosts have already go with this question.
            let sealed = secrets.seal(&source.directory, None, &[]).await;
            let change = (&after, Some(sealed.as_ref().unwrap_or(&source.directory)));
            let answers = HostAnswers::ask(store, &known, &checked, change, ANSWER_LIMIT).await;
            checked.take_answers(&answers);
        }
        let readers = secrets.new_readers();
        let mut advised = self.advised_flags(on.as_deref(), &checked);
        if secrets.need_identity() {
            let identity = self.age_identity.as_ref().map(|path| path.display().to_string());
            advised +=
                &format!(" --age-identity {}", show::word(identity.as_deref().unwrap_or("FILE")));
        }
        if !changed.is_empty() {
            advised += &format!(" --accept-new-key {}", names(&changed).replace(' ', ""));
        }
        let form = (self.json, self.diff);
        let plan =
            show::plan(&known, &checked, self.directory.as_deref(), &advised, &readers, form);
        if !self.live {
            return Ok(Completed::text(plan));
        }

        let identity = self.age_identity.as_deref();
        identity.iter().try_for_each(|identity| source.must_lack(identity))?;
        let sealed = secrets.seal(&source.directory, identity, &[]).await.inspect_err(|error| {
            tell(format_args!("warning: the dry runs get no secrets: {}\n", error.sentence));
        });
        let directory = sealed.as_ref().unwrap_or(&source.directory);
        let hosts = known.among(&checked.hosts);
        live::add_to(plan, form, (directory, self.wait), hosts, &connected).await
    }

    async fn connect(&self) -> Result<Connected, CommandError> {
        let target = self.connection.target().map_err(|mut error| {
            error.sentence +=
                "\nfor a preview on this machine alone, run `quorate apply --local --dry-run`";
            error
        })?;
        self.connection.login().open(target).await
    }

    /// The flags with which `quorate deploy` applies this plan, each after a space.
    fn advised_flags(&self, chosen: Option<&[String]>, checked: &Checked) -> String {
        let mut advised = match chosen {
            Some(hosts) => format!(" --on {}", show::word(&hosts.join(","))),
            None if self.on.is_empty() => String::new(),
            None => " --on all".to_owned(),
        };
        advised += &self.rollout_flags;
        if self.allow_incomplete {
            advised += " --allow-incomplete";
        }
        advised + &confirmation::flag(&checked.harms)
    }
}
