//! Normalises flags and environment variables before they are parsed:
//!
//! - Empty variables count as unset.
//! - Switches accept `1`, `yes` and `on`.
//! - `~/` is expanded.
//! - `run FILE` means `run yaml FILE`.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::builder::{BoolishValueParser, OsStringValueParser, Resettable, TypedValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory, Error, FromArgMatches};

use super::overruled::{self, Overruled};
use super::{overview, tips};
use quorate_fleet::progress::warn;

/// Parses a command line, including values from environment variables.
pub(super) fn parse<T: CommandFactory + FromArgMatches>(args: &[OsString]) -> Result<T, Error> {
    let mut command = overview::with_groups(prepare(T::command()));
    let matches = match command.try_get_matches_from_mut(args) {
        Ok(matches) => matches,
        Err(refusal) => match with_front_end(&mut command, args, &refusal) {
            Some(matches) => matches,
            None => return Err(tips::add(&command, args, name_variables(&command, args, refusal))),
        },
    };

    match overruled::find(&command, &matches) {
        Some(Overruled::Refusal(why)) => {
            return Err(Error::raw(ErrorKind::ArgumentConflict, why + "\n"));
        }
        Some(Overruled::Warning(text)) => warn(&text),
        None => {}
    }
    T::from_arg_matches(&matches).map_err(|refusal| refusal.format(&mut command))
}

fn prepare(command: Command) -> Command {
    command.mut_args(prepare_argument).mut_subcommands(prepare)
}

fn prepare_argument(arg: Arg) -> Arg {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
    let arg = match arg.get_env().is_some_and(is_empty) {
        true => arg.env(Resettable::<clap::builder::OsStr>::Reset),
        false => arg,
    };
    if matches!(arg.get_action(), ArgAction::SetTrue) {
        return arg.value_parser(BoolishValueParser::new());
    }
    if arg.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
        return arg.value_parser(OsStringValueParser::new().try_map(path));
    }
    arg
}

/// Expands a leading `~/`. Shells do not do that in `--prefix=~/state` or in environment files.
fn path(text: OsString) -> Result<PathBuf, String> {
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
    expand(Path::new(&text), home.as_deref().map(Path::new))
}

fn expand(path: &Path, home: Option<&Path>) -> Result<PathBuf, String> {
    let Some(rest) = path.as_os_str().as_bytes().strip_prefix(b"~") else { return Ok(path.into()) };
    let user = rest.split(|byte| *byte == b'/').next().unwrap_or_default();
    match home {
        _ if path.exists() => Ok(path.into()),
        Some(home) if user.is_empty() => {
            let below = rest.strip_prefix(b"/").unwrap_or_default();
            Ok(home.join(OsStr::from_bytes(below)))
        }
        _ => Err("the shell did not expand `~`; write the full path".to_owned()),
    }
}

/// Parses `run site.yaml` as `run yaml site.yaml`.
fn with_front_end(command: &mut Command, args: &[OsString], refusal: &Error) -> Option<ArgMatches> {
    let word = match (refusal.kind(), refusal.get(ContextKind::InvalidSubcommand)) {
        (ErrorKind::InvalidSubcommand, Some(ContextValue::String(word))) => word.as_str(),
        // A graph file can have the name of a front end that was added later.
        (ErrorKind::MissingRequiredArgument, _) => {
            ["lang", "puppet"].into_iter().find(|word| args.iter().any(|it| it == word))?
        }
        _ => return None,
    };
    let is_run = args.get(1).is_some_and(|first| first == "run");
    let is_path = word == "-" || word.contains(['.', '/']) || Path::new(word).exists();
    if !is_run || !is_path {
        return None;
    }
    // The subcommand `yaml` is missing before the file name. But the same file name can occur twice
    // in the command line, for example once as the value of `--collect`. So try inserting `yaml`
    // before each occurrence, until the command line parses.
    let places = (2..args.len()).rev().filter(|at| args[*at] == *word);
    places.into_iter().find_map(|at| {
        let mut args = args.to_vec();
        args.insert(at, "yaml".into());
        command.try_get_matches_from_mut(args).ok()
    })
}

/// Rewrites an error if the invalid value came from an environment variable. The error then names
/// the variable instead of the flag.
fn name_variables(command: &Command, args: &[OsString], mut refusal: Error) -> Error {
    for kind in [ContextKind::InvalidArg, ContextKind::PriorArg] {
        if let Some(ContextValue::String(shown)) = refusal.get(kind)
            && let Some(variable) = variable(command, args, shown)
        {
            refusal.insert(kind, ContextValue::String(variable));
        }
    }
    refusal
}

/// Returns the variable that set this option. `shown` is the option as clap prints it.
fn variable(command: &Command, args: &[OsString], shown: &str) -> Option<String> {
    let flag = shown.split([' ', '=']).next()?.strip_prefix("--")?;
    let arg = find(command, flag)?;
    let name = arg.get_env()?.to_str()?.to_owned();
    (!is_typed(args, arg) && std::env::var_os(&name).is_some()).then_some(name)
}

fn find<'a>(command: &'a Command, flag: &str) -> Option<&'a Arg> {
    let own = command.get_arguments().find(|arg| arg.get_long() == Some(flag));
    own.or_else(|| command.get_subcommands().find_map(|one| find(one, flag)))
}

/// Whether the command line contains this option, by its name or an alias.
fn is_typed(args: &[OsString], arg: &Arg) -> bool {
    let aliases = arg.get_all_aliases().unwrap_or_default();
    args.iter().filter_map(|word| word.to_str()?.strip_prefix("--")).any(|word| {
        let name = word.split('=').next().unwrap_or(word);
        arg.get_long() == Some(name) || aliases.contains(&name)
    })
}

/// Finds the options of `run` whose values come from environment variables. Returns the flag and
/// the variable's name for each.
pub(super) fn variables(args: &[OsString]) -> Vec<(String, String)> {
    let set = |arg: &Arg| {
        let (flag, name) = (arg.get_long()?, arg.get_env()?.to_str()?);
        let is_set = std::env::var_os(name).is_some_and(|value| !value.is_empty());
        (is_set && !is_typed(args, arg)).then(|| (format!("--{flag}"), name.to_owned()))
    };
    let run = <super::run::Args as clap::Args>::augment_args(Command::new("run"));
    run.get_arguments().filter_map(set).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tilde_is_expanded_to_the_home_directory() {
        let home = Some(Path::new("/home/ann"));
        for (typed, meant) in [
            ("~/state", Ok("/home/ann/state")),
            ("~", Ok("/home/ann")),
            ("/srv/~x", Ok("/srv/~x")),
            ("state", Ok("state")),
            ("~bob/state", Err("the shell did not expand `~`; write the full path")),
        ] {
            let meant = meant.map(PathBuf::from).map_err(str::to_owned);
            assert_eq!(expand(Path::new(typed), home), meant, "{typed}");
        }
        assert!(expand(Path::new("~/state"), None).is_err());
    }

    #[test]
    fn aliases_set_the_same_values() {
        let matches = |line: &str| {
            let args: Vec<&str> = line.split(' ').collect();
            let matches = super::super::Cli::command().try_get_matches_from(args);
            format!("{:?}", matches.unwrap_or_else(|refusal| panic!("{line}: {refusal}")))
        };
        for (line, alias, name) in [
            ("run NAME /x yaml f", "--state-dir", "--prefix"),
            ("status NAME /x", "--state-dir", "--prefix"),
            ("run NAME http://h1:2380 yaml f", "--peer-urls", "--server-urls"),
            ("cluster recover --addresses-changed NAME x", "--peer-urls", "--server-urls"),
            ("apply NAME site/ ssh://h1", "--noop", "--dry-run"),
            ("cluster NAME h2 2h", "maintenance", "away"),
            ("cluster NAME --dry-run", "rolling-restart", "roll"),
        ] {
            let typed = |name: &str| matches(&format!("quorate {}", line.replace("NAME", name)));
            assert_eq!(typed(alias), typed(name), "{alias}");
        }
    }

    #[test]
    fn options_are_recognised_by_name_and_alias() {
        let command = super::super::Cli::command();
        let prefix = find(&command, "prefix").expect("an option of run");
        let typed = |word: &str| is_typed(&["quorate".into(), word.into()], prefix);
        for word in ["--prefix", "--prefix=/x", "--state-dir", "--state-dir=/x"] {
            assert!(typed(word), "{word}");
        }
        assert!(!typed("--prefixes") && !typed("--tmp-prefix") && !typed("prefix"));
    }

    #[test]
    fn run_accepts_a_file_without_yaml() {
        let file = |line: &str| {
            let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let cli = parse::<super::super::Cli>(&args).map_err(|refusal| refusal.kind())?;
            match cli.command {
                super::super::Command::Run(args) => Ok(args.file()),
                _ => panic!("{line}"),
            }
        };
        for line in [
            "quorate run yaml site.yaml",
            "quorate run site.yaml",
            "quorate run --noop site.yaml",
            "quorate run --collect site.yaml site.yaml",
            "quorate run site.yaml --noop",
        ] {
            assert_eq!(file(line), Ok(Some("site.yaml".into())), "{line}");
        }
        assert_eq!(file("quorate run -"), Ok(Some("-".into())));
        assert_eq!(file("quorate run src"), Ok(Some("src".into())), "a directory that exists");
        assert_eq!(file("quorate run yml"), Err(ErrorKind::InvalidSubcommand));
    }
}
