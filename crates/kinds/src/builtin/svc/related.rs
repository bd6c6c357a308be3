//! Finds the other units that the state of a service depends on.

use super::plan::{State, Wanted};
use crate::kind::Context;
use quorate_base::ident::ResourceId;
use quorate_machine::systemd::{Error, FileState, Load, Status, Unit};

/// Units that have a resource of their own are left to that resource.
#[derive(Default)]
pub(super) struct Related {
    /// The sockets that would start a stopped service again.
    pub(super) sockets: Vec<Unit>,
    /// The services that do the work of an umbrella unit, such as `postgresql@17-main`.
    pub(super) parts: Vec<Unit>,
}

impl Related {
    pub(super) async fn of(
        unit: &Unit,
        status: &Status,
        wanted: Wanted,
        cx: &Context,
    ) -> Result<Self, Error> {
        let stops = wanted.state == Some(State::Stopped);
        let is_umbrella = !status.parts.is_empty()
            && (wanted.state.is_some() || wanted.refresh.is_some())
            && (unit.name.suffix() == "target" || unit.service().await?.is_oneshot);
        let sockets = status.triggers.iter().filter(|name| stops && name.ends_with(".socket"));
        let parts = status.parts.iter().filter(|name| is_umbrella && name.ends_with(".service"));
        let mut related = Related::default();
        for id in sockets.chain(parts) {
            let names = [id, id.trim_end_matches(".service")];
            let is_declared =
                names.iter().any(|it| cx.in_graph.graph.has(&ResourceId::new("svc", *it)));
            let Some(name) = unit.name.other(id).filter(|_| !is_declared) else { continue };
            let other = Unit::load(&name).await?;
            if name.suffix() == "socket" {
                related.sockets.push(other);
                continue;
            }
            let own = other.status().await?;
            // An instance that starts by itself at boot counts too.
            let belongs = status.wants.contains(id)
                || (name.program() == unit.name.program()
                    && (stops || other.file_state(&own).await? == FileState::Enabled));
            if belongs && own.load == Load::Loaded && !other.service().await?.never_stays_active {
                related.parts.push(other);
            }
        }
        Ok(related)
    }
}
