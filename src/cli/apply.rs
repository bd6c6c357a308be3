//! `quorate apply` applies a site once, to this machine or over ssh, without a lasting agent.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::check;
use super::cluster::token::parse_label;
use super::confirmation::{self, Confirmation};
use super::flags::{self, Flag, Shared as _};
use super::inventory::Listed;
use super::outcome::{CommandResult, Completed};
use super::request::print;
use quorate_agent::Settings;
use quorate_base::colour::Tone;
use quorate_base::diag::Sources;
use quorate_base::facts::Facts;
use quorate_base::ident::{HostName, shown};
use quorate_base::secrets::age::{self, SecretFlaw};
use quorate_base::stderr::tell;
use quorate_cluster::tls::Secret;
use quorate_engine::graph::Program;
use quorate_exchange::questions::Decision;
use quorate_fleet::CommandError;
use quorate_fleet::connection::block_on;
use quorate_fleet::deploy::secrets::{refuse_flawed, sites_with_secrets};
use quorate_fleet::deploy::source::{self, Source};
use quorate_fleet::once::{self, Choices};
use quorate_fleet::progress::{interruptible, result_line};
use quorate_fleet::ssh::{self, Destination, Input, Package, Session};
use quorate_fleet::summary::Summary;
use quorate_template::matching::ThisHost;

const HELP: &str = "\
Examples:
  quorate apply --local                    apply this directory to this machine
  quorate apply --local --dry-run --diff   only show what would change
  quorate apply site/ ssh://admin@db9      apply a site to a server
  quorate apply --hostname db9 --label role=db site/ ssh://10.0.0.9

The command installs no service, so nothing repairs the host afterwards. To change the hosts of a \
cluster, use `quorate deploy` instead.

On a server, the command keeps its state in /var/lib/quorate, and a copy of this program in \
/var/cache/quorate. Each server receives only the secrets that it needs. If the ssh connection \
breaks, the server finishes the resources that are running, but starts no new ones.

With several hosts, the command exits with the highest exit code of any host.

Exit codes:
  0    success
  1    the site has a mistake or needs --alone, a change needs confirmation,
       or the ssh login failed
  2    invalid command line
  3    an agent runs on the host, the host is in a cluster, or its state has
       another host name
  4    the host did not converge within --wait
  5    a resource, an export or a collect rule failed, or a change is held
  130  interrupted";

/// Arguments of `apply`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// The directory of the site, or a single graph file [default: the current directory]
    site: Option<PathBuf>,
    /// The servers, as ssh://HOST or ssh://USER@HOST:PORT
    #[arg(value_name = "SERVER")]
    servers: Vec<Destination>,
    /// Apply the site to this machine, as the current user
    #[arg(long, conflicts_with = "package")]
    local: bool,
    /// With --local: the state directory. If an agent runs on this machine, a dry run needs its own
    /// empty directory [default: as for `quorate run`]
    #[arg(long, alias = "state-dir", env = "QUORATE_PREFIX", value_name = "DIR")]
    prefix: Option<PathBuf>,
    /// Only show what would change. The list leaves out the restarts that a changed file would
    /// trigger. The exit code does not tell you whether anything would change
    #[arg(shared = Flag::DryRun, alias = "noop")]
    dry_run: bool,
    /// With --dry-run: also show the lines that would change in each file
    #[arg(long, requires = "dry_run")]
    diff: bool,
    /// Give each host this label
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    /// Name of the host in the site [default: the HOST of its URL, or the name of this machine]
    #[arg(long, value_name = "NAME", value_parser = HostName::parse)]
    hostname: Option<HostName>,
    /// Decrypt the site's secrets with the private key in this file. The program `age` must be
    /// installed
    #[arg(long, env = "QUORATE_AGE_IDENTITY", value_name = "FILE")]
    age_identity: Option<PathBuf>,
    /// Apply the site even though it has rules that collect resources from other hosts. Without a
    /// cluster, these rules find nothing from other hosts, so a list of backends, for example,
    /// could become empty
    #[arg(long)]
    alone: bool,
    #[command(flatten)]
    consent: Confirmation,
    /// Run the undos that wait for your decision. An undo reverses the changes of a resource that
    /// no longer applies to the host
    #[arg(long, conflicts_with_all = ["dry_run", "forget_undos"])]
    apply_undos: bool,
    /// Drop the undos that wait for your decision, and leave their resources in place
    #[arg(long, conflicts_with = "dry_run")]
    forget_undos: bool,
    /// Apply the site even if a resource uses an incomplete file, such as an empty Git submodule, a
    /// Git LFS pointer or a file with a merge conflict
    #[arg(long)]
    allow_incomplete: bool,
    /// Take quorate from this Debian package or tarball [default: a copy of this program]
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// How long to wait for each host to finish applying the site
    #[arg(long, value_name = "DURATION", default_value = "10m")]
    #[arg(value_parser = flags::seconds(0..))]
    wait: Duration,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let mut site = args.site.as_deref();
    let mut servers = args.servers.clone();
    if let Some(url) = site.and_then(Path::to_str).filter(|word| word.starts_with("ssh://")) {
        let invalid = |why| CommandError::usage(format!("{}: {why}", shown(url)));
        servers.insert(0, url.parse::<Destination>().map_err(invalid)?);
        site = None;
    }

    // A local run leaves the current directory.
    let start = std::env::current_dir().unwrap_or_default();
    let hosts = match (args.local, servers.is_empty()) {
        (true, true) => args.apply_here(&flags::site(site)?),
        (false, false) => {
            let then = "running resources finish, and no others start";
            block_on(interruptible(then, args.apply_all(&flags::site(site)?, &servers)))
        }
        (true, false) => Err(CommandError::usage("pass either --local or servers, not both")),
        (false, true) => Err(CommandError::usage(
            "no host was named; name a server as ssh://HOST, or pass --local to apply the site to \
             this machine. For the hosts of a cluster, use `quorate deploy`",
        )),
    }?;

    let codes = Vec::from_iter(hosts.iter().filter_map(|summary| summary.confirm.as_deref()));
    let may_ask = !args.dry_run && !args.json && args.consent.confirm.is_none();
    if !codes.is_empty() && may_ask && confirmation::has_terminal() {
        block_on(confirmation::ask(confirmation::QUESTION))?;
        return Err(run_again(&codes.join(","), &start));
    }
    Ok(args.conclude(&hosts))
}

/// Replaces this process by the same command with these codes, because a process can run only one
/// agent. Returns only if that fails.
fn run_again(codes: &str, directory: &Path) -> CommandError {
    let mut words = Vec::from_iter(std::env::args_os().skip(1));
    let end_of_flags = words.iter().position(|word| word == "--").unwrap_or(words.len());
    words.insert(end_of_flags, format!("--confirm={codes}").into());
    let error =
        std::process::Command::new("/proc/self/exe").args(words).current_dir(directory).exec();
    CommandError::failed(format!("cannot run the command again: {error}; pass --confirm {codes}"))
}

impl Args {
    /// The name selects the secrets, so it never comes from the host.
    fn name(&self, server: &Destination) -> Result<HostName, CommandError> {
        let is_address = server.host.parse::<std::net::IpAddr>().is_ok();
        let name = HostName::parse(&server.host).ok().filter(|_| !is_address);
        self.hostname.clone().or(name).ok_or_else(|| {
            CommandError::usage(format!("{} is no host name; pass --hostname", server.host))
        })
    }

    async fn apply_all(
        &self,
        site: &Path,
        servers: &[Destination],
    ) -> Result<Vec<Summary>, CommandError> {
        if servers.len() > 1 && self.hostname.is_some() {
            return Err(CommandError::usage("--hostname fits only one server"));
        }
        let names: Vec<_> =
            servers.iter().map(|server| self.name(server)).collect::<Result<_, _>>()?;
        let source = self.read(site, &names)?;
        let package = Package::read(self.package.as_deref())?;
        let apply =
            async |session: &Session| self.apply(session, &package.program(), &source).await;
        Ok(ssh::on_each(servers, &package, |summary| self.show(summary), apply).await)
    }

    fn apply_here(&self, site: &Path) -> Result<Vec<Summary>, CommandError> {
        let of_variable = || std::env::var("QUORATE_HOSTNAME").ok().filter(|it| !it.is_empty());
        let given = self.hostname.as_ref().map(HostName::to_string).or_else(of_variable);
        let name = super::run::host_name(given.as_deref()).map_err(CommandError::usage)?;
        let source = self.read(site, std::slice::from_ref(&name))?;
        let host = self.checked_host(site, &name, quorate_agent::facts::read())?;

        let absolute = |path: &Path| {
            std::path::absolute(path).map_err(CommandError::of("find the current directory"))
        };
        let settings = Settings {
            host: name.clone(),
            named: given.is_some(),
            variables: Vec::new(),
            prefix: self.prefix.as_deref().map(absolute).transpose()?,
            tmp_prefix: false,
            input: quorate_agent::Input::Yaml(absolute(&check::graph_file(site, Some(&name)))?),
            puppet: Default::default(),
            rules: None,
            age_identity: self.age_identity.as_deref().map(absolute).transpose()?,
            secrets: self.secrets(&source, &host)?,
            labels: host.me.labels,
            noop_kinds: Vec::new(),
            follow: false,
            noop: self.dry_run,
            answer_questions: false,
            durable: false,
            sema: None,
            converged: None,
            max_runtime: Some(self.wait).filter(|limit| !limit.is_zero()),
            cluster: None,
            leave_on_int: false,
            leave_on_term: false,
            withdraw: false,
            metrics: None,
            asker: None,
        };

        let ended = once::run_here(settings, self.choices());
        let summary = Summary { host: name.to_string(), ..ended.unwrap_or_else(Summary::from) };
        self.show(&summary);
        Ok(vec![summary])
    }

    fn read(&self, site: &Path, names: &[HostName]) -> Result<Source, CommandError> {
        let mut notes = String::new();
        let source = source::read(site, names.iter(), self.allow_incomplete, &mut notes);
        // A local run reads the files in place, so it leaves none out.
        if !self.local || source.is_err() {
            tell(notes);
        }
        let source = source?;
        self.age_identity.iter().try_for_each(|identity| source.must_lack(identity))?;
        Ok(source)
    }

    /// Fails unless the site can be applied to this host alone.
    fn checked_host(
        &self,
        site: &Path,
        name: &HostName,
        facts: Facts,
    ) -> Result<Listed, CommandError> {
        let labels = self.label.iter().cloned().collect::<BTreeMap<_, _>>();
        let host = Listed { me: ThisHost { labels, ..ThisHost::new(name.clone()) }, facts };
        if !program_of(site, &host)?.collect.is_empty() && !self.alone {
            return Err(CommandError::failed(
                "a collect rule would see no other host, and could empty a list of them; pass \
                 --alone to allow that",
            ));
        }
        Ok(host)
    }

    fn choices(&self) -> Choices {
        let forget = self.forget_undos.then_some(Decision::Forget);
        let codes = self.consent.confirm.iter().flat_map(|codes| codes.split(','));
        Choices {
            undos: self.apply_undos.then_some(Decision::Apply).or(forget),
            diff: self.diff,
            codes: codes.map(str::to_owned).collect(),
        }
    }

    fn show(&self, summary: &Summary) {
        if !self.json {
            let tone = if summary.code == 0 { Tone::Good } else { Tone::Bad };
            print(&result_line(&summary.host, tone, &summary.text));
        }
    }

    fn conclude(&self, hosts: &[Summary]) -> Completed {
        let code = hosts.iter().map(|summary| summary.code).max().unwrap_or_default();
        let document =
            self.json.then(|| format!("{}\n", serde_json::json!({"v": 1, "hosts": hosts})));
        Completed::text(document.unwrap_or_default()).with_code(code)
    }

    async fn apply(
        &self,
        session: &Session,
        program: &str,
        source: &Source,
    ) -> Result<Summary, CommandError> {
        let name = self.name(&session.destination)?;
        let facts = Facts::from_json(&session.json(&[program, "facts"], Input::None).await?);
        let host = self.checked_host(&source.path, &name, facts)?;
        let secrets = self.secrets(source, &host)?;
        let input = once::input(&source.directory, host.me.labels, secrets, self.choices());
        let wait = self.wait.as_secs().to_string();
        let mut words =
            vec![program, "run", "stdin", "--hostname", name.as_str(), "--max-runtime", &wait];
        // The program from --package may know only this spelling.
        words.extend(self.dry_run.then_some("--noop"));
        session.json(&words, Input::Open(&input)).await
    }

    fn secrets(
        &self,
        source: &Source,
        host: &Listed,
    ) -> Result<BTreeMap<String, Secret>, CommandError> {
        let sites = sites_with_secrets(&source.directory);
        let site = source.directory.graph_file(&host.me.host).and_then(|name| sites.get(name));
        let mut texts = BTreeMap::new();
        for secret in site.iter().flat_map(|site| site.secrets_of(host.host())) {
            let identity =
                self.age_identity.as_ref().ok_or("pass `--age-identity FILE`".to_owned());
            let text = identity.and_then(|identity| age::decrypt(&secret.encrypted, identity));
            let text = text.map_err(CommandError::of(format!("decrypt {}", secret.path)))?;
            texts.insert(secret.path.clone(), Secret::new(text));
        }
        if let Some(site) = site {
            refuse_flawed(site, &|secret| SecretFlaw::of(texts.get(&secret.path)?.expose()))?;
        }
        Ok(texts)
    }
}

/// Returns what a host gets from a site, and prints the findings.
pub(super) fn program_of(site: &Path, host: &Listed) -> Result<Program, CommandError> {
    program_with_sources(site, host).map(|(program, _)| program)
}

/// Also returns the files to which the places in the program refer.
pub(super) fn program_with_sources(
    site: &Path,
    Listed { me, facts }: &Listed,
) -> Result<(Program, Arc<Sources>), CommandError> {
    let file = check::graph_file(site, Some(&me.host));
    let checked =
        check::program_to_apply(&file, || Ok(Listed { me: me.clone(), facts: facts.clone() }));
    let (program, sources) =
        checked.map_err(|error| error.or_say(format!("the site has mistakes for {}", me.host)))?;
    Ok((Program::clone(&program.on_host(me)), sources))
}
