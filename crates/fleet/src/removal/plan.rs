//! Decides which steps the removal of a host still needs, and what they leave undone.

use quorate_base::ident::{HostName, counted};
use quorate_cluster::leader::plan::Plan;
use quorate_exchange::jobs::removal::Progress;

/// What the cluster knows about a host.
#[derive(Clone, Debug, Default)]
pub(crate) struct Situation {
    /// Whether the cluster has ever heard of it.
    pub(super) is_known: bool,
    /// What becomes of the voters, if the host is a member.
    pub(super) membership: Option<Plan>,
    pub(super) is_online: bool,
    /// Why its running agent takes no job.
    pub(super) obstacle: Option<String>,
    /// What the job of an earlier command has reported.
    pub(super) progress: Option<Progress>,
    /// Whether the cluster has issued a certificate to it.
    pub(super) has_certificate: bool,
    /// Whether it is or was a member, and so has got the key of the CA.
    pub(super) was_member: bool,
}

/// How the command reaches the service of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Ssh,
    Job,
    /// The job of an earlier command is still at work.
    Await,
    /// The agent can only be told to exit, for this reason.
    Order(String),
    /// The job of an earlier command has done it.
    Done,
    Unreachable,
}

impl Situation {
    pub(super) fn way(&self, has_ssh: bool) -> Way {
        match (&self.progress, &self.obstacle) {
            _ if has_ssh => Way::Ssh,
            (Some(Progress::Begun), _) => Way::Await,
            (Some(Progress::Stopped | Progress::Uninstalled), _) => Way::Done,
            _ if !self.is_online => Way::Unreachable,
            (_, None) => Way::Job,
            (_, Some(why)) => Way::Order(why.clone()),
        }
    }

    /// The steps, for the user to confirm.
    pub(super) fn steps(&self, host: &HostName, way: &Way, uninstall: bool) -> Vec<String> {
        let mut steps = Vec::new();
        if let Some(Plan { to, tolerance_to, .. }) = &self.membership {
            steps.push(format!(
                "take {host} out of etcd; afterwards {}, failure tolerance {tolerance_to}",
                counted(*to, "voter")
            ));
        }
        match way {
            Way::Ssh | Way::Job | Way::Await => {
                steps.push("stop and disable its service, and delete its keys".to_owned());
                if uninstall {
                    steps.push("uninstall quorate, and the etcd that came with it".to_owned());
                }
            }
            Way::Order(why) => {
                steps.push(format!(
                    "tell its agent to exit, but leave its service and its keys: {why}"
                ));
            }
            Way::Done | Way::Unreachable => {}
        }
        if self.is_known {
            steps.push("mark it as removed, and revoke its certificates and tokens".to_owned());
            steps.push("purge its exports".to_owned());
        }
        steps
    }

    /// What the user must still do. `progress` is the last word of the host.
    pub(super) fn advice(
        &self,
        host: &HostName,
        progress: Option<&Progress>,
        uninstall: bool,
    ) -> Vec<String> {
        let flag = if uninstall { " --uninstall" } else { "" };
        let over_ssh = format!("`quorate host remove{flag} ssh://{host}`, with its name for ssh");
        let mut advice = match progress {
            Some(Progress::Uninstalled) => return Vec::new(),
            Some(Progress::Stopped) if !uninstall => return Vec::new(),
            Some(Progress::Stopped) => {
                return vec![format!("quorate is still installed on {host}; run {over_ssh}")];
            }
            Some(Progress::Failed(why)) => {
                vec![format!("{host} has failed: {why}; run {over_ssh}")]
            }
            Some(Progress::Begun) | None => vec![format!(
                "the service and the keys are still on {host}; if you can reach it, run {over_ssh}"
            )],
        };
        if self.was_member && self.has_certificate {
            advice.push(format!(
                "{host} was a member, so its disk has the key of the CA; unless you wipe that \
                 disk, run `quorate cluster authority change` on a voter"
            ));
        }
        advice
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member() -> Situation {
        Situation {
            is_known: true,
            has_certificate: true,
            was_member: true,
            ..Situation::default()
        }
    }

    #[test]
    fn report_of_an_earlier_job_counts_more_than_presence() {
        let way = |is_online, progress| Situation { is_online, progress, ..member() }.way(false);
        assert_eq!(way(true, None), Way::Job);
        assert_eq!(way(false, None), Way::Unreachable);
        assert_eq!(way(false, Some(Progress::Begun)), Way::Await);
        assert_eq!(way(true, Some(Progress::Stopped)), Way::Done);
        assert_eq!(way(true, Some(Progress::Failed(String::new()))), Way::Job);
    }

    #[test]
    fn only_a_member_that_kept_its_keys_needs_a_new_ca() {
        let host = HostName::parse("h3").unwrap();
        let needs_ca = |situation: Situation, progress: Option<Progress>| {
            situation.advice(&host, progress.as_ref(), false).concat().contains("authority change")
        };
        assert!(needs_ca(member(), None));
        assert!(!needs_ca(member(), Some(Progress::Stopped)));
        assert!(!needs_ca(Situation { was_member: false, ..member() }, None));
    }
}
