//! What a node tells about its processes. Times are hundredths of a second since the boot of the
//! kernel, which all nodes share.

/// The state of a node at the end of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeClock {
    pub(crate) time: u64,
    /// The ID of the newest process, which tells the order within one unit of time.
    pub(crate) last_pid: i64,
    /// The session of the command's shell.
    pub(crate) session: i64,
}

impl NodeClock {
    /// Reads a text such as `81.25 310 17`.
    pub(crate) fn parse(note: &str) -> Option<NodeClock> {
        let mut words = note.split(' ');
        Some(NodeClock {
            time: words.next()?.replace('.', "").parse().ok()?,
            last_pid: words.next()?.parse().ok()?,
            session: words.next()?.parse().ok()?,
        })
    }
}

/// A process that still runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunningProcess {
    pub(crate) pid: i64,
    pub(crate) parent: i64,
    pub(crate) started: u64,
    pub(crate) name: String,
}

impl RunningProcess {
    /// Reads `/proc/PID/stat`.
    pub(crate) fn parse(stat: &str) -> Option<RunningProcess> {
        let (pid, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let fields = Vec::from_iter(rest.split(' '));
        Some(RunningProcess {
            pid: pid.parse().ok()?,
            parent: fields.get(1)?.parse().ok()?,
            started: fields.get(19)?.parse().ok()?,
            name: name.to_owned(),
        })
    }
}

/// A process that has lost its parent, and has then ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Orphan {
    pub(crate) node: String,
    pub(crate) pid: i64,
    pub(crate) session: i64,
    /// Whether it has ignored a signal of the terminal, as after `nohup` or the `&` of a script.
    pub(crate) ignores_terminal: bool,
    pub(crate) started: u64,
    pub(crate) ended: u64,
    /// Its exit code as a shell shows it: after a signal, 128 plus the number.
    pub(crate) code: i64,
    /// The first 15 bytes of the program's name.
    pub(crate) name: String,
}

impl Orphan {
    /// Reads a note of [`lab::REAPER`].
    pub(crate) fn parse(node: &str, note: &str) -> Option<Orphan> {
        const HUP_INT_QUIT: u64 = 0b111;

        let mut words = note.splitn(7, ' ');
        let pid = words.next()?.parse().ok()?;
        let session = words.next()?.parse().ok()?;
        let ignored: u64 = words.next()?.parse().ok()?;
        let started = words.next()?.parse().ok()?;
        let ended = words.next()?.parse().ok()?;
        let status: i64 = words.next()?.parse().ok()?;
        let signal = status & 0x7f;

        Some(Orphan {
            node: node.to_owned(),
            pid,
            session,
            ignores_terminal: ignored & HUP_INT_QUIT != 0,
            started,
            ended,
            code: if signal == 0 { status >> 8 } else { 128 + signal },
            name: crate::document::printable(words.next()?),
        })
    }
}
