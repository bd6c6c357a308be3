//! Finds the hosts that the values of `--steps` name.

use quorate_base::ident::HostName;
use quorate_base::store::Store;
use quorate_exchange::deploys::Directory;
use quorate_fleet::known::{Known, read_directory};
use quorate_fleet::rollout::steps::Step;
use quorate_fleet::{CommandError, select};
use quorate_template::matching::Globs;

/// Replaces each group and label with its patterns. `on` has the targets of the deploy.
pub(super) fn resolve(
    steps: &[Step],
    on: Option<&[String]>,
    directory: Option<&Directory>,
    known: &Known,
) -> Result<Vec<Step>, CommandError> {
    let targets = on.map(Globs::new).transpose().map_err(CommandError::of("read --on"))?;
    let mut hosts: Vec<HostName> = Vec::new();
    for (name, host) in &known.hosts {
        if host.follows() && targets.as_ref().is_none_or(|all| all.matches(name.as_str())) {
            hosts.push(name.clone());
        }
    }
    let what = if on.is_some() { "host of --on" } else { "host that follows deploys" };

    let mut steps = steps.to_vec();
    for step in &mut steps {
        if let Step::Hosts { word, patterns } = step {
            let value = ("--steps", std::slice::from_ref(word));
            *patterns = select::patterns(value, (&hosts, what), directory, known)
                .map_err(|error| CommandError::usage(error.sentence))?;
        }
    }
    Ok(steps)
}

/// The same for a rollback, whose groups are those of the newest deploy.
pub(super) async fn resolve_for_rollback(
    steps: &[Step],
    known: &Known,
    store: &dyn Store,
) -> Result<Vec<Step>, CommandError> {
    let has_names = steps.iter().any(|step| matches!(step, Step::Hosts { .. }));
    let directory = match known.deploys.newest().filter(|_| has_names) {
        Some((id, _)) => read_directory(store, &known.deploys, id).await?.ok(),
        None => None,
    };
    resolve(steps, None, directory.as_ref(), known)
}
