//! Tells the failures of a save from those before it. Pure.
//!
//! An agent keeps reporting a failed resource until its next run, which may be minutes away if the
//! deploy has changed only the resources around it. So `dev` has such resources run again, and
//! withholds their errors until then.

use std::collections::BTreeMap;

use lab::view::error_text::gist;
use quorate_protocol::status::{ResourceHealth, ResourceStatus, State, Status};

/// A host, and the ID of one of its resources.
type HostResource = (String, String);

#[derive(Default)]
pub(super) struct Retries {
    /// The gist of each error from before the deploy.
    earlier_errors: BTreeMap<HostResource, String>,
    stages: BTreeMap<HostResource, RetryStage>,
}

enum RetryStage {
    /// The agent has yet to be told.
    Due,
    /// The agent has been told. Statuses arrive late, and this one is from before that.
    Started { outdated: Box<ResourceStatus> },
    /// The statuses are current again.
    Seen,
}

fn failed(status: &Status) -> impl Iterator<Item = &ResourceStatus> {
    status.resources.iter().filter(|resource| resource.state == State::Failed)
}

fn gist_of(resource: &ResourceStatus) -> String {
    gist(resource.error.as_deref().unwrap_or_default())
}

fn key(host: &str, resource: &ResourceStatus) -> HostResource {
    (host.to_owned(), resource.id.clone())
}

impl Retries {
    /// Takes the status of a host that does not run the deploy yet.
    pub(super) fn note_earlier_failures(&mut self, host: &str, status: &Status) {
        for resource in failed(status) {
            self.earlier_errors.insert(key(host, resource), gist_of(resource));
        }
        self.request(host, status);
    }

    /// Makes a retry due for each failed resource of a host.
    pub(super) fn request(&mut self, host: &str, status: &Status) {
        for resource in failed(status) {
            self.stages.insert(key(host, resource), RetryStage::Due);
        }
    }

    pub(super) fn is_due(&self, host: &str) -> bool {
        self.stages.iter().any(|((of, _), stage)| of == host && matches!(stage, RetryStage::Due))
    }

    /// Takes a host's statuses from before and after `quorate retry`.
    pub(super) fn note_start(&mut self, host: &str, before: &Status, after: &Status) {
        for ((_, id), stage) in self.stages.iter_mut().filter(|((of, _), _)| of == host) {
            // If the retry has changed nothing, no further status need come.
            let outdated = failed(before)
                .find(|resource| resource.id == *id && !after.resources.contains(resource));
            *stage = match outdated {
                Some(resource) => RetryStage::Started { outdated: Box::new(resource.clone()) },
                None => RetryStage::Seen,
            };
        }
    }

    /// Whether a resource shows a failure that its retry may still fix.
    pub(super) fn awaits_result(
        &mut self,
        host: &str,
        resource: &ResourceStatus,
        has_converged: bool,
    ) -> bool {
        let key = key(host, resource);
        if resource.state == State::Ok {
            self.earlier_errors.remove(&key);
            self.stages.remove(&key);
        }
        let Some(stage) = self.stages.get_mut(&key) else { return false };
        match stage {
            RetryStage::Due => return resource.state == State::Failed,
            RetryStage::Started { outdated } if **outdated == *resource => return true,
            RetryStage::Started { .. } | RetryStage::Seen => *stage = RetryStage::Seen,
        }

        // A health check has no run to repeat. It can pass only when the host has done its work.
        let is_unhealthy = resource.health == Some(ResourceHealth::Unhealthy.into());
        let is_earlier = self.earlier_errors.get(&key) == Some(&gist_of(resource));
        resource.state == State::Failed && is_unhealthy && is_earlier && !has_converged
    }

    /// Whether a host has failed resources, and had each of their errors before the deploy.
    pub(super) fn has_only_earlier(&self, host: &str, status: &Status) -> bool {
        let is_earlier = |resource: &ResourceStatus| {
            self.earlier_errors.get(&key(host, resource)) == Some(&gist_of(resource))
        };
        failed(status).next().is_some() && failed(status).all(is_earlier)
    }
}
