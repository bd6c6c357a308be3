//! What `gzip` and `tar` share: both keep a file equal to the output of a function.

use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use tokio_util::sync::CancellationToken;

use crate::kind::fields::text;
use crate::kind::{
    Aspect, Build, Conduct, Context, Damage, FieldDef, Kind, KindPaths, Outcome, Pace, Power, Stays,
};
use quorate_base::spec::Fields;
use quorate_machine::atomic_write::{hard_link_note, open, replace};
use quorate_machine::comparison::Comparison;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::free_space::DiskFull;
use quorate_machine::os_error::reason;
use quorate_machine::path::clean;

const CONDUCT: Conduct = Conduct {
    // A resource from another host is dangerous: it can read any file that the agent can read.
    power: Power::Powerful,
    retries: |_| Some(Pace::Slow),
    damage: Damage::NONE,
    runs_in_container: true,
};

/// Describes a kind that generates the file at its `path`.
pub(crate) const fn kind(name: &'static str, fields: &'static [FieldDef], build: Build) -> Kind {
    Kind {
        places: &["path"],
        paths: Some(KindPaths::PATH),
        managed_object: |id, fields| Some(clean(text(fields, "path").unwrap_or(id.name()))),
        undo: Some(&Stays("an archive stays")),
        ..Kind::new(name, CONDUCT, fields, build)
    }
}

/// Describes the content of the file by the kind and the fields that generate it.
pub(crate) fn aspects(kind: &str, fields: &Fields) -> Vec<Aspect> {
    let mut recipe = fields.clone();
    recipe.remove("path");
    vec![Aspect::Whole(format!("{kind} {recipe:?}"))]
}

/// Updates a file if its content differs from the output of the callback `fill`. The callback may
/// run twice and must write the same data both times. A newly created file is readable only by its
/// owner, because the content may come from a secret file.
pub(crate) fn converge(
    path: &Path,
    cx: &Context,
    fill: impl Fn(&mut dyn Write) -> io::Result<()>,
) -> Result<Outcome, String> {
    let (at, cancel) = (ConfinedPath { path, within: cx.within.as_deref() }, &cx.cancel);
    let words = match open(at)? {
        None => "created".to_owned(),
        Some(old) => {
            let names = old.metadata().map_or(1, |found| found.nlink());
            let mut to = Guarded { to: Comparison::with(old), cancel };
            let compared = fill(&mut to).and_then(|()| to.to.finish());
            match compared {
                Ok(true) => return Ok(Outcome::Unchanged),
                Ok(false) => format!("written{}", hard_link_note(names > 1)),
                Err(error) => {
                    return Err(format!("cannot check {}: {}", at.path.display(), reason(&error)));
                }
            }
        }
    };
    if !cx.apply {
        return Ok(Outcome::WouldChange(words));
    }
    cx.before_change()?;
    replace(at, 0o600, |file| {
        let mut to = Guarded { to: BufWriter::new(&*file), cancel };
        let written = fill(&mut to).and_then(|()| to.flush());
        written
            .map_err(|error| DiskFull::measured(file, error))
            .inspect_err(|error| cx.in_graph.note_failed_write(path, error))
    })?;
    Ok(Outcome::Changed(words))
}

/// A writer that fails as soon as the token `cancel` is cancelled. So the agent can interrupt a
/// long write, even though the write runs on the blocking thread pool.
struct Guarded<'a, W> {
    to: W,
    cancel: &'a CancellationToken,
}

impl<W: Write> Write for Guarded<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.cancel.is_cancelled() {
            true => Err(io::Error::other("cancelled")),
            false => self.to.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
