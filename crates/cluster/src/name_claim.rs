//! Decides whether an agent may use its host name. A running agent claims its name with a record in
//! the store. An agent may take a name that is free. It may also take over a claim from an earlier
//! run that used the same state directory.

use std::path::Path;

use super::StartError;
use super::records::keys::HostRecord;

/// An agent that wants to reserve its host name in the store.
#[derive(Clone, Copy, Debug)]
pub struct Asking<'a> {
    /// The requested name.
    pub host: &'a str,
    /// The random ID that identifies the agent's state directory.
    pub instance: &'a str,
    /// A hash of the machine's id.
    pub machine: &'a str,
    /// The inode number of the state directory's lock file. A copy of the directory on the same
    /// machine has a different number.
    pub place: &'a str,
    /// The state directory.
    pub folder: &'a Path,
}

/// Checks whether this agent may take over a host name that is already claimed. Returns `None` if
/// the claim comes from an earlier run of this agent. Otherwise returns an error. `holder` is
/// `None` if the claim's record cannot be parsed.
pub fn refusal(asking: Asking<'_>, holder: Option<&HostRecord>) -> Option<StartError> {
    let host = asking.host.to_owned();
    let Some(holder) = holder else {
        let who = "its details are unreadable".into();
        return Some(StartError::HostTaken { host, who });
    };
    let at = match holder.client.first() {
        Some(url) => format!(" at {url}"),
        None => String::new(),
    };
    if holder.instance != asking.instance {
        let short = holder.instance.get(..8).unwrap_or(&holder.instance);
        let who = format!("instance {short}, pid {}{}", holder.pid, at.replacen(' ', ", ", 1));
        return Some(StartError::HostTaken { host, who });
    }
    let elsewhere = holder.machine != asking.machine || holder.place != asking.place;
    elsewhere.then(|| StartError::FolderCopied { folder: asking.folder.to_owned(), host, at })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holder(instance: &str, machine: &str, place: &str, client: &[&str]) -> HostRecord {
        HostRecord {
            v: 1,
            instance: instance.into(),
            machine: machine.into(),
            place: place.into(),
            boot: String::new(),
            pid: 7,
            started: 0,
            client: client.iter().map(|url| (*url).to_owned()).collect(),
            peer: Vec::new(),
            zone: None,
            version: "0".into(),
            etcd: None,
            key: String::new(),
            lacks_restore_tool: false,
            members_only: false,
            trust: None,
        }
    }

    #[test]
    fn name_passes_only_to_the_same_directory_and_machine() {
        let asking = Asking {
            host: "h2",
            instance: "9f3c1234-77",
            machine: "aa",
            place: "1",
            folder: Path::new("/s"),
        };
        let url = ["http://10.0.0.7:2379"];
        let copied = |at: &str| {
            format!(
                "state directory /s is a copy from another machine (h2{at}). Was this machine \
                 cloned? Run `quorate state reset --new-identity`, then give this agent its own \
                 --hostname"
            )
        };
        let taken = |who: &str| {
            format!(
                "host name h2 is already used by another agent ({who}); choose another name with \
                 `--hostname`"
            )
        };
        for (holder, want) in [
            (Some(holder("9f3c1234-77", "aa", "1", &url)), None),
            (
                Some(holder("9f3c1234-77", "bb", "1", &url)),
                Some(copied(" at http://10.0.0.7:2379")),
            ),
            (Some(holder("9f3c1234-77", "aa", "2", &[])), Some(copied(""))),
            (
                Some(holder("00000000-11", "aa", "1", &url)),
                Some(taken("instance 00000000, pid 7, at http://10.0.0.7:2379")),
            ),
            (Some(holder("x", "aa", "1", &[])), Some(taken("instance x, pid 7"))),
            (None, Some(taken("its details are unreadable"))),
        ] {
            let said = refusal(asking, holder.as_ref()).map(|error| error.to_string());
            assert_eq!(said, want, "{holder:?}");
        }
    }
}
