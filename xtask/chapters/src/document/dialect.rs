//! The options in which the two versions of a chapter, and a page, differ. The header chooses them
//! once, so that no other code asks for the version or the sort of a file.
//!
//! Version 1 always uses quorate's nodes, and has no custom node names. Each block needs `node=` or
//! `host`, and each visible one an `id`. Paths start at the parent of the book's directory. Each
//! command has its own shell, so `eventually` and `bg` take only one. Readers see placeholders,
//! which may make up at most 40 % of a block. A book without `redactions.toml` gets rules for
//! quorate's output, and `cargo xtask book build` runs all of its preprocessors and renderers.

/// How a file is written, run and shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dialect {
    /// Whether the words of a block stand in a comment before it, and not in its braces.
    pub(crate) has_marks: bool,
    /// Whether each `console` block must name its node and its ID, even without a header.
    pub(crate) is_explicit: bool,
    /// Whether the words `event`, `picture`, `mode` and `owner` exist.
    pub(crate) has_events: bool,
    pub(crate) paths: PathStart,
    pub(crate) shell: Lifetime,
    /// Whether a failed command stops even a run that compares nothing.
    pub(crate) stops_at_failure: bool,
    /// Whether a background command may fail after an event on another node.
    pub(crate) events_excuse_servers: bool,
    /// Whether the output is kept in `verified/`, and the built page is made from that record.
    pub(crate) is_recorded: bool,
    /// Whether readers see the checked lines with real values, and not all lines with placeholders.
    pub(crate) shows_real_values: bool,
}

/// How long a shell lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifetime {
    Command,
    /// The next shell gets the directory and the exported variables.
    Block,
    /// Until its node restarts.
    Page,
}

/// The directory at which the paths in a file start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PathStart {
    Project,
    Book,
    Page,
}

impl Dialect {
    pub(crate) const VERSION_1: Dialect = Dialect {
        has_marks: false,
        is_explicit: true,
        has_events: false,
        paths: PathStart::Project,
        shell: Lifetime::Command,
        stops_at_failure: false,
        events_excuse_servers: true,
        is_recorded: true,
        shows_real_values: false,
    };

    pub(crate) const VERSION_2: Dialect = Dialect {
        is_explicit: false,
        has_events: true,
        paths: PathStart::Book,
        shell: Lifetime::Block,
        stops_at_failure: true,
        shows_real_values: true,
        ..Dialect::VERSION_1
    };

    pub(crate) const PAGE: Dialect = Dialect {
        has_marks: true,
        paths: PathStart::Page,
        shell: Lifetime::Page,
        events_excuse_servers: false,
        is_recorded: false,
        ..Dialect::VERSION_2
    };

    /// Whether the commands of a block run in one shell.
    pub(crate) fn shares_shell(self) -> bool {
        self.shell != Lifetime::Command
    }
}
