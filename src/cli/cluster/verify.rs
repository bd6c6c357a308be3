//! `quorate cluster snapshot verify` rehearses a restore, and changes nothing.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::{CommandError, recover};
use crate::cli::agents::Which;
use crate::cli::flags::{Flag, Shared as _};
use crate::cli::outcome::{CommandResult, Completed};
use quorate_agent::installation::identity;
use quorate_base::ident::counted;
use quorate_base::text;
use quorate_cluster::etcd::database::Alarm;
use quorate_cluster::restore::Rehearsed;
use quorate_cluster::runtime::QUOTA;
use quorate_cluster::runtime::etcd::{process, snapshots};
use quorate_cluster::runtime::recovery::rehearsal::{RehearsalError, rehearse};
use quorate_fleet::connection::block_on;
use quorate_fleet::progress::{interruptible, line, say, warn};

const HELP: &str = "\
Examples:
  quorate cluster snapshot verify backup.db
                                 test this file
  quorate cluster snapshot verify --prefix /srv/backup
                                 test the newest file in /srv/backup/snapshots/

The command restores the snapshot into a temporary directory, starts etcd there, tests reading and \
writing, and deletes the directory again. It needs etcd and either etcdutl or etcdctl, but no \
agent or root access. Use the same version of etcd as on your servers. To choose the program, set \
QUORATE_ETCD to its path.

Exit codes:
  0    the snapshot can be restored
  1    the test failed, or there is not enough disk space
  2    invalid command line
  3    the snapshot is damaged, or this machine has no etcd that can read it
  130  interrupted";

/// Arguments of `cluster snapshot verify`.
#[derive(clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    /// Snapshot file [default: the newest one in the state directory]
    file: Option<PathBuf>,
    /// Create the temporary directory here [default: $TMPDIR, or else /var/tmp]
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
    /// Warn if the data would fill an etcd database of this size [default: the limit of this host's
    /// agent, or else 2048]
    #[arg(long, env = "QUORATE_ETCD_QUOTA", value_name = "MIB",
        value_parser = clap::value_parser!(u64).range(4..=8_192))]
    etcd_quota: Option<u64>,
    #[command(flatten)]
    which: Which,
    #[arg(shared = Flag::Json)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &Args) -> CommandResult {
    let file = recover::absolute(&args.file()?)?;
    let of_agent = || identity(&args.which.state_folder().ok()?)?.quota();
    let quota = args.etcd_quota.map(|mib| mib << 20).or_else(of_agent).unwrap_or(QUOTA);
    let etcd = recover::etcd_of_service();

    let found = block_on(interruptible("nothing was changed", async {
        let etcd = process::find(etcd.as_deref(), true).await?.program()?;
        say("snapshot", "rehearsing the restore on a copy");
        rehearse(&file, &etcd, quota, &args.place()).await.map_err(|error| match error {
            RehearsalError::NoRoom(_) => {
                CommandError::failed(format!("{error}; choose another disk with --temp-dir"))
            }
            RehearsalError::Restore(failure) => failure.into(),
        })
    }))?;

    found.warnings.iter().for_each(|warning| warn(warning));
    if args.json {
        let mut document = json!(found);
        document["v"] = 1.into();
        document["file"] = file.to_string_lossy().into();
        return Completed::json(&document);
    }
    Ok(Completed::text(describe(&file, &found)))
}

impl Args {
    /// `/tmp` is often in memory, and too small.
    fn place(&self) -> PathBuf {
        let named = std::env::var_os("TMPDIR").filter(|name| !name.is_empty());
        self.temp_dir.clone().or(named.map(PathBuf::from)).unwrap_or_else(|| "/var/tmp".into())
    }

    fn file(&self) -> Result<PathBuf, CommandError> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let unnamed = |why| CommandError::failed(format!("name a snapshot file: {why}"));
        let folder = self.which.state_folder().map_err(unnamed)?;
        snapshots::newest(&folder)
            .ok_or_else(|| unnamed(format!("there is none in {}/snapshots", folder.display())))
    }
}

fn describe(file: &Path, found: &Rehearsed) -> String {
    let name = |alarm: &Alarm| match alarm {
        Alarm::NoSpace => "NOSPACE",
        Alarm::Corrupt => "CORRUPT",
    };
    let alarms = found.alarms.iter().map(name).collect::<Vec<_>>().join(", ");
    let saved_by = found.saved_by.as_deref().unwrap_or("an unknown version");
    let voters = counted(usize::from(found.desired), "voter");
    [
        line("file", &format!("{} ({})", file.display(), text::size(found.bytes))),
        line("cluster", &format!("{}, for {voters}", found.cluster)),
        line("etcd", &format!("saved by {saved_by}, restored by {}", found.restored_by)),
        line("alarms", if alarms.is_empty() { "none" } else { &alarms }),
        line("result", "the snapshot can be restored"),
    ]
    .concat()
}
