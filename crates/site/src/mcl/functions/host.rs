//! The functions that read the files of the site, the host or the cluster.

use super::{Call, Row};
use crate::mcl::fault::{Cause, Fault, Outcome};
use crate::mcl::paths::inside;
use crate::mcl::syntax::Type;
use crate::mcl::value::Value;
use crate::mcl::world::{Input, Query};
use quorate_base::diag::Diagnostic;
use quorate_kinds::kind;

/// The family of each ID in `os-release`. Derived systems name one of them in `ID_LIKE`.
const FAMILIES: [(&str, &str); 6] = [
    ("debian", "debian"),
    ("ubuntu", "debian"),
    ("rhel", "redhat"),
    ("fedora", "redhat"),
    ("centos", "redhat"),
    ("arch", "archlinux"),
];

/// A preview knows the results of these.
pub(super) const FIXED: &[Row] = &[
    ("deploy.readfile", "(str) str", |call, args| {
        read(call, &in_module(call, &args[0])?, &args[0])
    }),
    ("deploy.readfileabs", "(str) str", |call, args| {
        read(call, &below(call, "", &args[0])?, &args[0])
    }),
    ("deploy.abspath", "(str) str", |call, args| {
        Ok(format!("/{}", in_module(call, &args[0])?).into())
    }),
    ("deploy.directory", "(str) str", |call, args| {
        let path = in_module(call, &args[0])?;
        let place =
            call.evaluator.world.locate(&with_slash(if path.is_empty() { "." } else { &path }));
        place.map(Value::from).ok_or_else(|| call.unparsed(&args[0], "in the module"))
    }),
    ("sys.hostname", "() str", |call, _| call.evaluator.world.input(&Input::Host, &Type::Str)),
    ("sys.cpu_count", "() int", |call, _| {
        call.evaluator.world.input(&Input::Fact("cpus".into()), &Type::Int)
    }),
    ("os.family", "() str", |call, _| Ok(family(call).into())),
    ("os.is_family_debian", "() bool", |call, _| Ok((family(call) == "debian").into())),
    ("os.is_family_redhat", "() bool", |call, _| Ok((family(call) == "redhat").into())),
    ("local.vardir", "(str) str", |call, args| {
        let path = inside("", args[0].text()?)
            .ok_or_else(|| call.misused("the path must be relative, and without `..`"))?;
        let path = with_slash(&format!("mcl/{path}"));
        match call.live(Query::Directory(path.clone()), args.first()) {
            Err(Fault { cause: Cause::Unknown, .. }) if call.evaluator.world.is_preview() => {
                Ok(format!("/STATE/{path}").into())
            }
            outcome => outcome,
        }
    }),
];

pub(super) const LIVE: &[Row] = &[
    ("os.readfile", "(str) str", |call, args| about_path(call, args, Query::File)),
    ("os.file_exists", "(str) bool", |call, args| about_path(call, args, Query::Exists)),
    ("os.user_exists", "(str) bool", |call, args| match args[0].text()? {
        "" => Ok(false.into()),
        _ => is_there(about(call, args, Query::Home)),
    }),
    ("os.home", "(str) str", |call, args| about(call, args, Query::Home)),
    ("os.expand_home", "(str) str", |call, args| {
        let Some(rest) = args[0].text()?.strip_prefix('~') else { return Ok(args[0].clone()) };
        let (user, rest) = rest.split_once('/').unwrap_or((rest, ""));
        Ok(format!("{}{rest}", call.live(Query::Home(user.to_owned()), args.first())?).into())
    }),
    // The arguments of a command can be secret, so messages name only its place.
    ("os.system", "(str) str", |call, args| call.live(Query::Command(args[0].to_string()), None)),
    ("sys.getenv", "(str) str", variable),
    ("sys.hasenv", "(str) bool", |call, args| is_there(variable(call, args))),
    ("sys.env", "() map{str: str}", |call, _| call.live(Query::Environment, None)),
    ("sys.load", "() struct{x1 float; x5 float; x15 float}", |call, _| {
        call.live(Query::Load, None)
    }),
    ("sys.uptime", "() int", |call, _| call.live(Query::Uptime, None)),
    ("value.get_str", "(str) struct{value str; ready bool}", |call, args| {
        about(call, args, Query::Sent)
    }),
];

/// The live functions whose results come from other hosts.
pub(super) const WORLD: &[Row] = &[
    ("world.getval", "(str) struct{value str; exists bool}", |call, args| {
        about(call, args, Query::Key)
    }),
    ("world.kvlookup", "(str) map{str: str}", |call, args| about(call, args, Query::KeyByHost)),
    ("world/collect.res", "(str) []struct{name str; host str}", |call, args| {
        let unknown = || call.misused(&format!("the kind {} is not supported", args[0].quoted()));
        let kind = kind::find(args[0].text()?).ok_or_else(unknown)?;
        call.live(Query::Exports(kind.name()), args.first())
    }),
];

fn about(call: &mut Call<'_, '_>, args: &[Value], query: fn(String) -> Query) -> Outcome {
    call.live(query(args[0].text()?.to_owned()), args.first())
}

fn about_path(call: &mut Call<'_, '_>, args: &[Value], query: fn(String) -> Query) -> Outcome {
    if !args[0].text()?.starts_with('/') {
        let found = Diagnostic::warning(
            call.name().span,
            "a relative path starts at the working directory of the agent",
        );
        call.evaluator.warn(found.with_help("write an absolute path, or use `deploy.readfile`"));
    }
    about(call, args, query)
}

fn is_there(outcome: Outcome) -> Outcome {
    match outcome {
        Err(Fault { cause: Cause::Missing, .. }) => Ok(false.into()),
        outcome => outcome.map(|_| true.into()),
    }
}

fn variable(call: &mut Call<'_, '_>, args: &[Value]) -> Outcome {
    let all = call.live(Query::Environment, None)?;
    all.item(&args[0]).map_err(|_| call.unparsed(&args[0], "in the environment of the agent"))
}

fn with_slash(path: &str) -> String {
    format!("{}/", path.trim_end_matches('/'))
}

fn below(call: &Call<'_, '_>, folder: &str, path: &Value) -> Outcome<String> {
    inside(folder, &format!("./{}", path.text()?))
        .ok_or_else(|| call.misused("the path leaves the site"))
}

fn in_module(call: &Call<'_, '_>, path: &Value) -> Outcome<String> {
    below(call, &call.evaluator.program.tree.file_of(call.name().block).module, path)
}

fn read(call: &mut Call<'_, '_>, path: &str, written: &Value) -> Outcome {
    let shown = Value::from(path).with(&written.origins);
    let found =
        call.evaluator.world.file(path).ok_or_else(|| call.unparsed(&shown, "in the site"))?;
    found.map_err(|why| {
        Fault::fatal(
            format!("{} {why}", shown.quoted()),
            "correct the file, or copy it with `source`",
        )
    })
}

fn family(call: &mut Call<'_, '_>) -> &'static str {
    let world = &mut call.evaluator.world;
    let own = world.input(&Input::Fact("os".into()), &Type::Str);
    let like = world.input(&Input::Fact("os_like".into()), &Type::List(Type::Str.into()));
    let mut ids =
        own.iter().chain(like.iter().flat_map(Value::list).flatten()).flat_map(Value::text);
    ids.find_map(|id| FAMILIES.iter().find(|(known, _)| *known == id)).map_or("", |it| it.1)
}
