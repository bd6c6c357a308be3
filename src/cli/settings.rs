//! Changes labels or the export policy. Like a deploy, such a change asks before it empties a
//! collect rule or violates its `expect`, and records which exports it withdraws.

use std::path::Path;

use super::confirmation::Confirmation;
use super::connection::Connection;
use super::request::document;
use quorate_agent::api::socket;
use quorate_base::colour::Palette;
use quorate_base::stderr::tell;
use quorate_cluster::requests as cluster;
use quorate_exchange::exports::OperatorSettings;
use quorate_exchange::exports::requests::{Answer, Request};
use quorate_fleet::CommandError;
use quorate_fleet::connection::{Target, block_on};
use quorate_fleet::deploy::destructive_text;
use quorate_fleet::known::Known;
use quorate_fleet::plan::check::check_settings;
use quorate_fleet::progress::warn;
use quorate_fleet::recipient::Recipient;

/// A change of the cluster's settings.
pub(super) struct SettingsChange<'a> {
    pub(super) connection: &'a Connection,
    pub(super) consent: &'a Confirmation,
    pub(super) json: bool,
}

impl SettingsChange<'_> {
    /// Sends the `requests`, which do to the store what `edit` does to a copy of the settings.
    /// Returns the output of the command.
    pub(super) fn make(
        &self,
        edit: impl FnOnce(&mut OperatorSettings),
        requests: Vec<Request>,
    ) -> Result<String, CommandError> {
        let said = block_on(async {
            let target = self.connection.target()?;
            match target {
                Target::Agent(folder) if is_standalone(&folder) => {
                    send(&Recipient::Agent(folder), requests).await
                }
                _ => self.make_in_cluster(target, edit, requests).await,
            }
        })?;
        if self.json {
            return document(&serde_json::json!({"v": 1, "said": said.trim_end()}));
        }
        Ok(said)
    }

    async fn make_in_cluster(
        &self,
        target: Target,
        edit: impl FnOnce(&mut OperatorSettings),
        requests: Vec<Request>,
    ) -> Result<String, CommandError> {
        let connected = self.connection.login().open(target).await?;
        connected.announce();
        let known = Known::read(&*connected.store).await?;
        let mut next = OperatorSettings::clone(&known.site);
        edit(&mut next);
        let checked = check_settings(&*connected.store, known, next).await?;
        tell(destructive_text::loss_lines(&checked.harms, Palette::stderr()));
        self.consent.obtain(&checked.harms, false, self.json).await?;

        // The withdrawals come first, because a repeated command would no longer find them. They
        // have no effect on an export that the rules still select.
        let recipient = connected.recipient().await?;
        let mut unrecorded = None;
        for (host, withdrawals) in checked.withdrawals {
            let request = Request::NoteWithdrawals { host, withdrawals };
            unrecorded = unrecorded.or(recipient.site(request).await.err());
        }

        let said = send(&recipient, requests).await?;
        if let Some(error) = unrecorded {
            warn(&format!(
                "cannot record the withdrawn exports, so collecting hosts may keep them: {}",
                error.sentence
            ));
        }
        Ok(said)
    }
}

/// A standalone agent has no deploys, and nobody else reads its store.
fn is_standalone(folder: &Path) -> bool {
    let answer = socket::ask_cluster(folder, &cluster::Request::StoreAccess);
    matches!(answer, Ok(cluster::Answer::Alone))
}

async fn send(recipient: &Recipient, requests: Vec<Request>) -> Result<String, CommandError> {
    let mut said = String::new();
    for request in requests {
        let Answer::Said(line) = recipient.site(request).await.inspect_err(|_| tell(&said))? else {
            return Err(CommandError::unexpected());
        };
        said += &(line + "\n");
    }
    Ok(said)
}
