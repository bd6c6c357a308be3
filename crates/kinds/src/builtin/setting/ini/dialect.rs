//! The table of dialects, and the choice of one for a file.

use std::path::Path;

use super::line::Separator;
use super::quoting::Quoting;
use super::symptoms::Symptoms;

/// How one program reads its files.
#[derive(Debug, PartialEq)]
pub(crate) struct Dialect {
    /// The value of `format`.
    pub(crate) name: &'static str,
    /// `None` if the lines of the file decide.
    pub(super) separator: Option<Separator>,
    pub(super) quoting: Quoting,
    pub(super) comments: Comments,
    pub(super) continuation: Continuation,
    pub(super) sections: Sections,
    pub(super) keys: Keys,
    /// `None` if that is not known.
    pub(super) winner: Option<Winner>,
    /// The keys whose lines add up.
    pub(super) repeated: Patterns,
    /// The keys that stand alone if their value is empty.
    pub(super) switches: Patterns,
    /// The words that include files, each with the pattern to append to its argument.
    pub(super) includes: &'static [(&'static str, &'static str)],
    /// The patterns that the program reads after its main file. `@` is the name of that file.
    pub(super) drop_ins: &'static [&'static str],
    /// The main file, beside a directory of drop-ins. `@` is that directory without its `.d`.
    pub(super) main_file: &'static str,
    /// Whether nothing speaks for this dialect, except that no other one fits.
    pub(super) is_guess: bool,
    paths: Patterns,
    /// Keys and headers that only files of this program have, in lower case.
    pub(super) marks: &'static [&'static str],
}

/// Where a comment can start after a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comments {
    Nowhere,
    /// At this character, outside of quotes.
    At(u8),
    /// At one of these characters after a space.
    AfterBlank(&'static [u8]),
}

/// How a value goes on in the next line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Continuation {
    Never,
    Backslash,
    Indentation,
    OpenQuote,
    /// The agent changes no value that seems to go on.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sections {
    Never,
    Optional,
    Required,
    /// `Match` and `Host`, without brackets.
    Blocks,
}

/// Which spellings mean the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    Exact,
    /// Case does not matter, and the first text of each pair stands for the second.
    Folded(&'static [(&'static str, &'static str)]),
    /// Most programs ignore case. Those with `KEY=value`, without spaces, do not.
    Unknown,
}

/// The line that counts if several set one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Winner {
    First,
    Last,
}

/// Lower-case patterns with spaces between them. `*` stands for any text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Patterns(pub(super) &'static str);

impl Patterns {
    pub(super) fn has(self, text: &str) -> bool {
        let text = text.to_ascii_lowercase();
        self.0.split_whitespace().any(|pattern| {
            let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
            let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
            let inner = text.strip_circumfix(first, last);
            inner.is_some_and(|inner| {
                middle.split('*').try_fold(inner, |it, part| Some(it.split_once(part)?.1)).is_some()
            })
        })
    }
}

/// The dialect of all other files. It learns its style from the lines that are there.
pub(crate) const GENERAL: Dialect = Dialect {
    name: "general",
    separator: None,
    quoting: Quoting::Unknown,
    comments: Comments::AfterBlank(b"#;"),
    continuation: Continuation::Unknown,
    sections: Sections::Optional,
    keys: Keys::Unknown,
    winner: None,
    repeated: Patterns(""),
    switches: Patterns(""),
    includes: &[],
    drop_ins: &[],
    main_file: "@",
    is_guess: false,
    paths: Patterns(""),
    marks: &[],
};

/// What most of the known dialects share.
const USUAL: Dialect = Dialect {
    separator: Some(Separator::Equals),
    comments: Comments::Nowhere,
    continuation: Continuation::Never,
    sections: Sections::Never,
    keys: Keys::Exact,
    winner: Some(Winner::Last),
    ..GENERAL
};

const SHELL: Dialect = Dialect {
    name: "shell",
    quoting: Quoting::Shell,
    comments: Comments::AfterBlank(b"#"),
    continuation: Continuation::OpenQuote,
    drop_ins: &["@.d/*.cfg"],
    paths: Patterns(
        "*/etc/default/* */etc/sysconfig/* */etc/conf.d/* */envvars *.sh */.profile *bashrc \
         */etc/profile */etc/os-release",
    ),
    marks: &["export", "#!/bin/sh", "#!/bin/bash"],
    ..USUAL
};

pub(super) const DIALECT_COUNT: usize = 10;

/// The first dialect that fits a file is chosen.
pub(crate) static DIALECTS: [Dialect; DIALECT_COUNT] = [
    Dialect {
        name: "sshd",
        separator: Some(Separator::Space),
        quoting: Quoting::Ssh,
        comments: Comments::AfterBlank(b"#"),
        sections: Sections::Blocks,
        keys: Keys::Folded(&[("challengeresponse", "kbdinteractive"), ("keytypes", "algorithms")]),
        winner: Some(Winner::First),
        repeated: Patterns(
            "port listenaddress hostkey hostcertificate acceptenv sendenv *users *groups subsystem \
             include identityfile certificatefile *forward",
        ),
        includes: &[("include", "")],
        paths: Patterns("*/sshd_config* */ssh_config* */.ssh/config"),
        marks: &["permitrootlogin", "passwordauthentication", "usepam"],
        ..USUAL
    },
    SHELL,
    Dialect {
        name: "systemd",
        quoting: Quoting::Systemd,
        continuation: Continuation::Backslash,
        sections: Sections::Required,
        repeated: Patterns(
            "exec* *environment* condition* assert* listen* on* after before want* requi* binds* \
             partof conflicts upholds alias also documentation *paths *groups *filter \
             runtimedirectory statedirectory cachedirectory logsdirectory \
             *capabilit* *allow *deny *credential* restrict* path* *status *dns *ntp domains \
             io*",
        ),
        drop_ins: &["@.d/*.conf"],
        paths: Patterns(
            "*/systemd/*.conf */systemd/network/* *.service *.socket *.timer *.mount *.slice \
             *.service.d/*.conf",
        ),
        marks: &["execstart", "wantedby"],
        ..USUAL
    },
    Dialect {
        name: "postgresql",
        quoting: Quoting::PostgreSql,
        comments: Comments::At(b'#'),
        keys: Keys::Folded(&[]),
        repeated: Patterns("include*"),
        includes: &[("include", ""), ("include_if_exists", ""), ("include_dir", "/*.conf")],
        drop_ins: &["postgresql.auto.conf"],
        main_file: "postgresql.conf",
        paths: Patterns(
            "*/postgresql.conf */postgresql.*.conf */postgresql/*conf.d/* */pgsql/*conf.d/*",
        ),
        marks: &["shared_buffers", "log_line_prefix", "max_wal_size"],
        ..USUAL
    },
    Dialect {
        name: "mysql",
        quoting: Quoting::MySql,
        comments: Comments::At(b'#'),
        sections: Sections::Required,
        keys: Keys::Folded(&[("-", "_"), ("loose_", "")]),
        repeated: Patterns(
            "replicate_* binlog_*_db plugin_load_add ignore_db_dir* *_instrument \
             optimizer_switch",
        ),
        switches: Patterns(
            "skip_* enable_* disable_* no_* *read_only quick quote_names log_bin log_*_updates \
             slow_query_log general_log innodb_file_per_table require_secure_transport ssl",
        ),
        includes: &[("!include", ""), ("!includedir", "/*.cnf")],
        main_file: "my.cnf",
        paths: Patterns("*/my.cnf */.my.cnf */mysql/*.cnf */my.cnf.d/* */mariadb*.cnf"),
        marks: &["[mysqld]", "[mariadb]", "[mariadbd]", "[mysqldump]", "[client-server]"],
        ..USUAL
    },
    Dialect {
        name: "redis",
        separator: Some(Separator::Space),
        quoting: Quoting::Redis,
        keys: Keys::Folded(&[("slave", "replica"), ("ziplist", "listpack")]),
        repeated: Patterns(
            "save rename-command client-output-buffer-limit loadmodule include user sentinel",
        ),
        includes: &[("include", "")],
        main_file: "redis.conf",
        paths: Patterns("*/redis/*.conf */redis.conf */valkey/*.conf */valkey.conf"),
        marks: &["appendonly", "dbfilename", "requirepass"],
        ..USUAL
    },
    Dialect {
        name: "php",
        quoting: Quoting::Php,
        comments: Comments::At(b';'),
        continuation: Continuation::OpenQuote,
        sections: Sections::Optional,
        repeated: Patterns("*extension include *[]"),
        drop_ins: &["conf.d/*.ini"],
        main_file: "php.ini",
        paths: Patterns(
            "*/php.ini */.user.ini */etc/php*.ini */php-fpm.conf */php-fpm.d/* */php*/pool.d/*",
        ),
        marks: &["upload_max_filesize", "pm.max_children"],
        ..USUAL
    },
    Dialect {
        name: "postfix",
        quoting: Quoting::Postfix,
        continuation: Continuation::Indentation,
        paths: Patterns("*/main.cf"),
        marks: &["smtpd_banner", "mydestination"],
        ..USUAL
    },
    Dialect {
        name: "dnsmasq",
        quoting: Quoting::Never,
        comments: Comments::AfterBlank(b"#"),
        winner: None,
        switches: Patterns("*"),
        paths: Patterns("*/dnsmasq.conf */dnsmasq.d/*"),
        ..USUAL
    },
    GENERAL,
];

impl Dialect {
    /// Chooses by the path, and then by the content. The wanted key and section count as content,
    /// so that the edit does not change the choice.
    pub(crate) fn of(
        path: &Path,
        file: Symptoms,
        (section, key): (Option<&str>, &str),
    ) -> &'static Dialect {
        static GUESS: Dialect = Dialect { is_guess: true, ..GENERAL };
        let path = path.to_string_lossy();
        let is_possible = |dialect: &Dialect| match dialect.sections {
            Sections::Never | Sections::Blocks if file.has_headers => false,
            _ if dialect.quoting == Quoting::Shell => {
                let is_spaced = file.style == Some(Separator::Equals) && file.has_spaced_equals;
                assignment(format!("{key}=").as_bytes()).is_some()
                    && (file.has_variables || !is_spaced)
            }
            _ => true,
        };
        let possible = || DIALECTS.iter().zip(file.marks).filter(|(it, _)| is_possible(it));

        let header = format!("[{}]", section.unwrap_or_default());
        let is_wanted = |mark: &&str| [key, &header].iter().any(|it| it.eq_ignore_ascii_case(mark));
        let fits_content = |&(dialect, is_marked): &(&Dialect, bool)| {
            let is_marked = is_marked || dialect.marks.iter().any(is_wanted);
            if dialect.quoting == Quoting::Shell {
                // Docker and PAM read `NAME=value` too, but know no escapes.
                let looks_like_shell = file.has_only_quoted_variables
                    && !key.contains(char::is_lowercase)
                    && !Patterns("*/environment *.env").has(&path);
                return (file.has_variables && is_marked) || looks_like_shell;
            }
            (file.style.is_none() || file.style == dialect.separator)
                && (section.is_none() || dialect.sections != Sections::Never)
                && is_marked
        };
        let by_path = possible().find(|(dialect, _)| dialect.paths.has(&path));
        by_path.or_else(|| possible().find(fits_content)).map_or(&GUESS, |(dialect, _)| dialect)
    }

    pub(super) fn is_general(&self) -> bool {
        self.separator.is_none()
    }

    /// The usual spelling of a key.
    pub(super) fn folded(&self, key: &str) -> String {
        let Keys::Folded(pairs) = self.keys else { return key.to_owned() };
        pairs.iter().fold(key.to_ascii_lowercase(), |key, (from, to)| key.replace(from, to))
    }
}

/// Where the name starts and ends in a shell's `NAME=value` or `export NAME=value`.
pub(super) fn assignment(line: &[u8]) -> Option<(usize, usize)> {
    let rest = line.trim_ascii_start();
    let after = |word: &[u8]| rest.strip_prefix(word).map(<[u8]>::trim_ascii_start);
    let words = [&b"export "[..], b"export\t", b"readonly ", b"declare -x "];
    let rest = words.into_iter().find_map(after).unwrap_or(rest);
    let length = rest.iter().take_while(|it| it.is_ascii_alphanumeric() || **it == b'_').count();
    let is_name = length > 0 && !rest[0].is_ascii_digit() && rest.get(length) == Some(&b'=');
    let start = line.len() - rest.len();
    is_name.then_some((start, start + length))
}
