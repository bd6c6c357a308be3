//! Selects the hosts for each step of `quorate deploy --steps`.

use std::str::FromStr;

use thiserror::Error;

use super::DeployRecord;
use crate::ident::HostName;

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
    #[error("cannot deploy in steps: no host is online; see `quorate deploy status`")]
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

/// Plans a rollout. Returns one entry per step, with the hosts that have the deploy by the end of
/// that step. An entry of `None` stands for the whole cluster. Steps that add no host are left out.
///
/// If an earlier rollout of the same files stopped halfway, pass its deploy record as `begun`. The
/// plan then starts with an extra step for the hosts that already have these files. If one of these
/// hosts fails, the rollout stops there, before it reaches any new host.
///
/// # Errors
/// Fails if no host is online.
pub fn stages(
    steps: &[Step],
    mut online: Vec<HostName>,
    begun: Option<&DeployRecord>,
) -> Result<Vec<Option<Vec<String>>>, StepError> {
    if online.is_empty() {
        return Err(StepError::NoHost);
    }
    // `begun` is the record of an earlier rollout. If its field `on` is `None`, that rollout
    // already targets all hosts, so there is nothing to resume. In that case, ignore the record and
    // follow `steps` from the beginning.
    let begun = begun.filter(|record| record.on.is_some());
    let has_it = |host: &HostName| begun.is_some_and(|record| record.is_for(host));
    online.sort_by_cached_key(|host| (!has_it(host), host.clone()));
    let earlier = Step::Count(online.iter().take_while(|host| has_it(host)).count());
    let (mut stages, mut reached) = (Vec::new(), 0);
    for step in [earlier].iter().chain(steps) {
        let count = match *step {
            Step::Count(count) => count.min(online.len()),
            Step::Percent(percent) => (online.len() * percent.min(100)).div_ceil(100),
            Step::All => {
                stages.push(None);
                break;
            }
        };
        if count > reached {
            stages.push(Some(online.iter().take(count).map(HostName::to_string).collect()));
            reached = count;
        }
    }
    Ok(stages)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the stages as text. Each letter in `hosts` is the name of one host.
    fn shown(steps: &str, hosts: &str, begun: Option<&str>) -> Result<String, StepError> {
        let steps: Vec<Step> = steps.split(',').map(str::parse).collect::<Result<_, _>>()?;
        let hosts = hosts.chars().map(|name| HostName::parse(&name.to_string()).unwrap());
        let begun = begun.map(|on| DeployRecord {
            on: Some(on.chars().map(String::from).collect()),
            ..DeployRecord::new("ab", 1, 1, "ann@h1", 1)
        });
        let stages = stages(&steps, hosts.collect(), begun.as_ref())?.into_iter();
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
