//! Selects the hosts for each step of `quorate deploy --steps`.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use thiserror::Error;

use quorate_base::ident::{HostName, shown};
use quorate_exchange::deploys::DeployRecord;
use quorate_template::matching::Globs;

/// One step of a gradual rollout. It names the hosts that it adds, or says how many hosts have the
/// deploy afterwards, including the hosts of earlier steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// After the step, this many hosts have the deploy.
    Count(usize),
    /// The percentage of online hosts that have the deploy after this step. The number of hosts is
    /// rounded up.
    Percent(usize),
    /// All hosts, including hosts that are offline or join later.
    All,
    /// A value as `--on` takes it.
    Hosts {
        word: String,
        /// The patterns that it stands for. The command replaces a group or a label with its hosts.
        patterns: Vec<String>,
    },
}

impl Step {
    fn matcher(&self) -> Option<Globs> {
        let Step::Hosts { patterns, .. } = self else { return None };
        Globs::new(patterns).ok()
    }

    /// How many of `total` hosts a number asks for.
    pub fn count(&self, total: usize) -> usize {
        match *self {
            Step::Count(count) => count.min(total),
            Step::Percent(percent) => (total * percent.min(100)).div_ceil(100),
            Step::All => total,
            Step::Hosts { .. } => 0,
        }
    }
}

/// Why `quorate deploy --steps` cannot roll out a deploy gradually.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum StepError {
    /// An entry in `--steps` is empty, or is an invalid number or percentage.
    #[error(
        "each step must be a number above 0, a percentage from 1% to 100%, `all`, or hosts as in \
         --on; examples: --steps 1,10%,all and --steps db2,db1,group:web"
    )]
    Invalid,
    /// No host is online, so the rollout has no host to start with.
    #[error(
        "cannot deploy in steps: no host is online and not paused; see `quorate deploy status`"
    )]
    NoHost,
    /// The step with this value names only hosts that cannot take their part in the order.
    #[error(
        "cannot keep the order of the steps: `{}` names no host that is online and not paused; \
         bring it back, or leave that step out",
        shown(.0)
    )]
    Absent(String),
}

impl FromStr for Step {
    type Err = StepError;

    fn from_str(text: &str) -> Result<Self, StepError> {
        let text = text.trim();
        let percent = text.strip_suffix('%').map(|number| number.trim_end().parse());
        match (percent, text.parse()) {
            _ if text.eq_ignore_ascii_case("all") => Ok(Step::All),
            (Some(Ok(100)), _) => Ok(Step::All),
            (Some(Ok(percent @ 1..100)), _) => Ok(Step::Percent(percent)),
            (None, Ok(count @ 1..)) => Ok(Step::Count(count)),
            // A host may be named after its address.
            _ if text.parse::<std::net::Ipv4Addr>().is_err()
                && text.chars().all(|sign| sign.is_ascii_digit() || "%+-. ".contains(sign)) =>
            {
                Err(StepError::Invalid)
            }
            _ => Ok(Step::Hosts { word: text.to_owned(), patterns: vec![text.to_owned()] }),
        }
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Step::Count(count) => write!(f, "{count}"),
            Step::Percent(percent) => write!(f, "{percent}%"),
            Step::All => f.write_str("all"),
            Step::Hosts { word, .. } => f.write_str(word),
        }
    }
}

/// The changes that a deploy brings to a host. Hosts have the same text for the same change.
pub type Changes = BTreeSet<String>;

/// Hosts that get a deploy before those of the next wave, unless the operator names the steps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostWave {
    pub hosts: Vec<HostName>,
    /// Whether the earlier waves must have finished before this one begins.
    pub starts_step: bool,
}

/// Plans a rollout. Returns one entry per step, with the hosts that have the deploy by the end of
/// that step. An entry of `None` stands for the whole cluster. Steps that add no host are left out.
///
/// The steps count only the `online` hosts that have changes, and take them wave by wave. Within a
/// wave, they first take hosts whose changes no other host has tried. Further steps are added until
/// the last one brings no untried change. No step is added before one that names its hosts.
///
/// If an earlier rollout of the same files stopped halfway, pass its deploy record as `begun`. The
/// plan then starts with an extra step for the hosts that already have these files. If one of these
/// hosts fails, the rollout stops there, before it reaches any new host.
///
/// # Errors
/// Fails if no host is online, or none that a step names.
pub fn stages(
    steps: &[Step],
    online: &BTreeMap<HostName, Changes>,
    begun: Option<&DeployRecord>,
    waves: &[HostWave],
) -> Result<Vec<Option<Vec<String>>>, StepError> {
    if online.is_empty() {
        return Err(StepError::NoHost);
    }
    let steps = steps.split_inclusive(|step| *step == Step::All).next().unwrap_or_default();
    // `begun` is the record of an earlier rollout. If its field `on` is `None`, that rollout
    // already targets all hosts, so there is nothing to resume. In that case, ignore the record and
    // follow `steps` from the beginning.
    let begun = begun.filter(|record| record.on.is_some());
    let has_it = |(host, _): &Host<'_>| begun.is_some_and(|record| record.is_for(host));
    let named = Vec::from_iter(steps.iter().filter_map(Step::matcher));
    let is_named = |host: &HostName| named.iter().any(|step| step.matches(host.as_str()));

    let mut hosts = Vec::from_iter(online);
    if steps.contains(&Step::All) || online.values().any(|changes| !changes.is_empty()) {
        hosts.retain(|(host, changes)| !changes.is_empty() || is_named(host));
    }
    let places = places_in(waves);
    let place = |host: &HostName| places.get(host).copied().unwrap_or((waves.len(), 0));
    hosts.sort_by_key(|(host, _)| (is_named(host), place(host)));
    let total = hosts.len();
    let (mut order, mut rest): (Vec<_>, Vec<_>) = hosts.into_iter().partition(has_it);

    // The numbers of hosts after which a step ends.
    let mut ends = BTreeSet::from([order.len()]);
    let last_named = steps.iter().rposition(|step| matches!(step, Step::Hosts { .. }));
    let (given, counted) = steps.split_at(last_named.map_or(0, |at| at + 1));
    for step in given {
        if let Some(matcher) = step.matcher() {
            if !online.keys().any(|host| matcher.matches(host.as_str())) {
                return Err(StepError::Absent(step.to_string()));
            }
            order.extend(rest.extract_if(.., |(host, _)| matcher.matches(host.as_str())));
        } else {
            let unnamed = rest.iter().take_while(|(host, _)| !is_named(host)).count();
            order.extend(rest.drain(..step.count(total).saturating_sub(order.len()).min(unnamed)));
        }
        ends.insert(order.len());
    }

    // The same numbers for each complete round of first tries, and for the waves that must finish.
    let mut rounds = Vec::new();
    let mut breaks = Vec::new();
    for wave in rest.chunk_by(|(one, _), (other, _)| place(one).0 == place(other).0) {
        if waves.get(place(wave[0].0).0).is_some_and(|wave| wave.starts_step) {
            breaks.push(order.len());
        }
        let mut wave = wave.to_vec();
        while take_first_tries(&mut order, &mut wave) {
            rounds.push(order.len());
        }
        order.extend(wave);
    }

    let reaches_all = counted.contains(&Step::All);
    for step in counted.iter().filter(|step| **step != Step::All) {
        let count = step.count(total);
        if Some(&count) > ends.last() {
            ends.insert(count);
        }
    }
    ends.remove(&0);
    let last = if reaches_all { None } else { ends.pop_last() };
    let is_before_last = |count: &usize| *count > 0 && last.is_none_or(|last| *count < last);
    if let Some(&reached) = ends.last() {
        ends.extend(rounds.into_iter().filter(|count| *count > reached && is_before_last(count)));
    }
    if steps != [Step::All] {
        ends.extend(breaks.into_iter().filter(is_before_last));
    }

    let names = |count| order.iter().take(count).map(|(host, _)| host.to_string()).collect();
    let mut stages = Vec::from_iter(ends.into_iter().chain(last).map(|count| Some(names(count))));
    if reaches_all {
        stages.push(None);
    }
    Ok(stages)
}

/// The wave of each host, and its place in that wave.
pub(super) fn places_in(waves: &[HostWave]) -> BTreeMap<&HostName, (usize, usize)> {
    let mut places = BTreeMap::new();
    for (number, wave) in waves.iter().enumerate() {
        places.extend(wave.hosts.iter().enumerate().map(|(at, host)| (host, (number, at))));
    }
    places
}

/// The patterns of the steps that name their hosts, in the operator's order.
pub(super) fn given_order(steps: &[Step]) -> Vec<Vec<String>> {
    let mut order = Vec::new();
    for step in steps.iter().take_while(|step| **step != Step::All) {
        if let Step::Hosts { patterns, .. } = step {
            order.push(patterns.clone());
        }
    }
    order
}

/// The first step of a [`given_order`] that names the host. `None` if no step does.
pub(super) fn rank_in(order: &[Vec<String>], host: &HostName) -> Option<usize> {
    order.iter().position(|step| Globs::new(step).is_ok_and(|step| step.matches(host.as_str())))
}

type Host<'a> = (&'a HostName, &'a Changes);

/// Moves hosts with untried changes from `rest` to `order`, so that each untried change goes to at
/// most one of them. Returns whether there was such a host.
fn take_first_tries<'a>(order: &mut Vec<Host<'a>>, rest: &mut Vec<Host<'a>>) -> bool {
    let tried: BTreeSet<&String> = order.iter().flat_map(|(_, changes)| *changes).collect();
    let mut taken: BTreeSet<&String> = BTreeSet::new();
    rest.retain(|host| {
        let untried: Vec<&String> = host.1.iter().filter(|it| !tried.contains(it)).collect();
        let is_chosen = !untried.is_empty() && untried.iter().all(|it| !taken.contains(it));
        if is_chosen {
            taken.extend(untried);
            order.push(*host);
        }
        !is_chosen
    });
    !taken.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the stages as text. Each letter in `hosts` is the name of one host. All hosts have
    /// the same change.
    fn shown(steps: &str, hosts: &str, begun: Option<&str>) -> Result<String, StepError> {
        let hosts: Vec<String> = hosts.chars().map(|name| format!("{name}1")).collect();
        with_changes(steps, &hosts.join(" "), begun)
    }

    /// Each word in `hosts` is the letter of a host, followed by one digit for each of its changes.
    /// A `|` ends a wave, and each wave after the second one starts a step.
    fn with_changes(steps: &str, hosts: &str, begun: Option<&str>) -> Result<String, StepError> {
        let steps: Vec<Step> = steps.split(',').map(str::parse).collect::<Result<_, _>>()?;
        let name = |word: &str| HostName::parse(&word[..1]).unwrap();
        let mut waves = Vec::new();
        for (number, wave) in hosts.split('|').enumerate().filter(|_| hosts.contains('|')) {
            let hosts = wave.split_whitespace().map(name).collect();
            waves.push(HostWave { hosts, starts_step: number > 1 });
        }
        let words = hosts.split([' ', '|']).filter(|word| !word.is_empty());
        let hosts = words.map(|word| (name(word), word[1..].chars().map(String::from).collect()));
        let begun = begun.map(|on| DeployRecord {
            on: Some(on.chars().map(String::from).collect()),
            ..DeployRecord::new("ab", 1, 1, "ann@h1", 1)
        });
        let stages = stages(&steps, &hosts.collect(), begun.as_ref(), &waves)?.into_iter();
        let texts = stages.map(|hosts| hosts.map_or_else(|| "*".to_owned(), |all| all.concat()));
        Ok(texts.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn each_stage_adds_hosts() {
        for (steps, wanted) in [
            ("1,50%,all", "a abc *"),
            (" 1, 50 % ,ALL", "a abc *"),
            ("1,10%,100%", "a *"),
            ("2,1,9", "ab abcde"),
            ("all,1", "*"),
        ] {
            assert_eq!(shown(steps, "edcba", None).unwrap(), wanted, "{steps}");
        }
    }

    #[test]
    fn steps_count_changed_hosts_and_try_each_change_first() {
        for (steps, hosts, wanted) in [
            ("1,all", "a b1 c1", "b *"),
            ("50%,all", "a b c d e1 f1", "e *"),
            ("1,all", "a b", "*"),
            ("1", "a b", "a"),
            ("2,all", "a1 b1 c2 d2", "ac *"),
            ("1,all", "a1 b1 c2 d2 e3", "a ace *"),
            ("1,4", "a1 b1 c2 d2", "a ac acbd"),
            ("1,all", "a1 b23 c24", "a ab abc *"),
            ("all", "a1 b2", "*"),
        ] {
            assert_eq!(with_changes(steps, hosts, None).unwrap(), wanted, "{steps} {hosts}");
        }
    }

    #[test]
    fn steps_take_the_waves_in_their_order() {
        for (steps, hosts, wanted) in [
            ("1,all", "c1|b2|a3", "c cb cba *"),
            ("1,2,3,all", "d1|b2 c2|a3", "d db dbc dbca *"),
            ("2,all", "c1||a3", "c ca *"),
            ("100%", "c1||a3", "*"),
            ("1", "c1||a3", "c"),
        ] {
            assert_eq!(with_changes(steps, hosts, None).unwrap(), wanted, "{steps} {hosts}");
        }
    }

    #[test]
    fn named_steps_keep_the_order_of_the_operator() {
        for (steps, hosts, begun, wanted) in [
            ("d,b,[ac]", "a1 b2 c3 d4", None, "d db dbac"),
            ("b,?", "a1 b1 c1", None, "b bac"),
            ("b,b,all,a", "a1 b1 c1", None, "b *"),
            ("c,all", "a1 b1 c", None, "c ca *"),
            ("1,a,3,all", "a1 b1 c1 d1", None, "b ba bac *"),
            ("9,a", "a1 b1", None, "b ba"),
            ("a,c", "c1|b2|a3", None, "a ac"),
            ("c,b,a", "a1 b1 c1", Some("cb"), "bc bca"),
        ] {
            assert_eq!(with_changes(steps, hosts, begun).unwrap(), wanted, "{steps} {hosts}");
        }
        assert_eq!(shown("b,a", "a", None), Err(StepError::Absent("b".to_owned())));
    }

    #[test]
    fn paused_deploy_continues_with_the_hosts_that_have_it() {
        assert_eq!(shown("1,3,all", "abcde", Some("db")).unwrap(), "bd bda *");
    }

    #[test]
    fn invalid_steps_and_offline_clusters_are_rejected() {
        for text in ["", "0", "0%", "101%", "-1", "1.5", "%", "5%%", " ", "99999999999999999999"] {
            assert_eq!(shown(text, "a", None), Err(StepError::Invalid), "{text}");
        }
        assert_eq!(shown("1,all", "", None), Err(StepError::NoHost));
    }
}
