//! Selects the hosts for each step of `quorate deploy --steps`.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use thiserror::Error;

use super::DeployRecord;
use quorate_base::ident::HostName;

/// One step of a gradual rollout. A step says how many hosts have the deploy afterwards, including
/// the hosts of earlier steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// After the step, this many hosts have the deploy.
    Count(usize),
    /// The percentage of online hosts that have the deploy after this step. The number of hosts is
    /// rounded up.
    Percent(usize),
    /// All hosts, including hosts that are offline or join later.
    All,
}

/// Why `quorate deploy --steps` cannot roll out a deploy gradually.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum StepError {
    /// An entry in `--steps` is not a valid number, a valid percentage or `all`.
    #[error(
        "each step must be a number above 0, a percentage from 1% to 100%, or `all`; example: \
         --steps 1,10%,all"
    )]
    Invalid,
    /// No host is online, so the rollout has no host to start with.
    #[error(
        "cannot deploy in steps: no host is online and not paused; see `quorate deploy status`"
    )]
    NoHost,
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
            _ => Err(StepError::Invalid),
        }
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Step::Count(count) => write!(f, "{count}"),
            Step::Percent(percent) => write!(f, "{percent}%"),
            Step::All => f.write_str("all"),
        }
    }
}

/// The changes that a deploy brings to a host. Hosts have the same text for the same change.
pub type Changes = BTreeSet<String>;

/// When a host gets a deploy, compared with the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Precedence {
    /// It has the least to lose, or the others wait for it.
    First,
    Usual,
    /// It is sick, so it would prove nothing.
    Last,
}

/// Plans a rollout. Returns one entry per step, with the hosts that have the deploy by the end of
/// that step. An entry of `None` stands for the whole cluster. Steps that add no host are left out.
///
/// The steps count only the `online` hosts that have changes. They first take hosts whose changes
/// no other host has tried. Further steps are added until the last one brings no untried change.
///
/// If an earlier rollout of the same files stopped halfway, pass its deploy record as `begun`. The
/// plan then starts with an extra step for the hosts that already have these files. If one of these
/// hosts fails, the rollout stops there, before it reaches any new host.
///
/// # Errors
/// Fails if no host is online.
pub fn stages(
    steps: &[Step],
    online: &BTreeMap<HostName, Changes>,
    begun: Option<&DeployRecord>,
    precedence: impl Fn(&HostName) -> Precedence,
) -> Result<Vec<Option<Vec<String>>>, StepError> {
    if online.is_empty() {
        return Err(StepError::NoHost);
    }
    // `begun` is the record of an earlier rollout. If its field `on` is `None`, that rollout
    // already targets all hosts, so there is nothing to resume. In that case, ignore the record and
    // follow `steps` from the beginning.
    let begun = begun.filter(|record| record.on.is_some());
    let has_it = |(host, _): &Host<'_>| begun.is_some_and(|record| record.is_for(host));
    let mut hosts: Vec<Host<'_>> = online.iter().filter(|(_, it)| !it.is_empty()).collect();
    if hosts.is_empty() && !steps.contains(&Step::All) {
        hosts.extend(online);
    }
    hosts.sort_by_key(|(host, _)| precedence(host));
    let (mut order, mut rest): (Vec<_>, Vec<_>) = hosts.into_iter().partition(has_it);
    let earlier = Step::Count(order.len());
    // The numbers of hosts after which each round of first tries is complete.
    let mut rounds = Vec::new();
    while take_first_tries(&mut order, &mut rest) {
        rounds.push(order.len());
    }
    order.extend(rest);
    let mut counts: Vec<Option<usize>> = Vec::new();
    for step in [earlier].iter().chain(steps) {
        let count = match *step {
            Step::Count(count) => count.min(order.len()),
            Step::Percent(percent) => (order.len() * percent.min(100)).div_ceil(100),
            Step::All => {
                counts.push(None);
                break;
            }
        };
        if count > counts.last().copied().flatten().unwrap_or_default() {
            counts.push(Some(count));
        }
    }
    if let [.., Some(reached), last] = counts[..] {
        let is_between = |count: &usize| *count > reached && last.is_none_or(|last| *count < last);
        counts.pop();
        counts.extend(rounds.into_iter().filter(is_between).map(Some).chain([last]));
    }
    let names = |count| order.iter().take(count).map(|(host, _)| host.to_string()).collect();
    Ok(counts.into_iter().map(|count| count.map(names)).collect())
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
    fn with_changes(steps: &str, hosts: &str, begun: Option<&str>) -> Result<String, StepError> {
        let steps: Vec<Step> = steps.split(',').map(str::parse).collect::<Result<_, _>>()?;
        let hosts = hosts.split_whitespace().map(|word| {
            (HostName::parse(&word[..1]).unwrap(), word[1..].chars().map(String::from).collect())
        });
        let begun = begun.map(|on| DeployRecord {
            on: Some(on.chars().map(String::from).collect()),
            ..DeployRecord::new("ab", 1, 1, "ann@h1", 1)
        });
        let stages =
            stages(&steps, &hosts.collect(), begun.as_ref(), |_| Precedence::Usual)?.into_iter();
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
    fn paused_deploy_continues_with_the_hosts_that_have_it() {
        assert_eq!(shown("1,3,all", "abcde", Some("db")).unwrap(), "bd bda *");
    }

    #[test]
    fn invalid_steps_and_offline_clusters_are_rejected() {
        for text in ["", "0", "0%", "101%", "-1", "1.5", "%", "5%%", "h1", "99999999999999999999"] {
            assert_eq!(shown(text, "a", None), Err(StepError::Invalid), "{text}");
        }
        assert_eq!(shown("1,all", "", None), Err(StepError::NoHost));
    }
}
