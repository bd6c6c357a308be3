//! What the clients of databases print: their prompts and their errors.

use std::sync::LazyLock;

use regex::Regex;

/// The clients of one database.
pub(crate) struct Database {
    programs: &'static [&'static str],
    /// Matches each prompt, also those within a statement.
    pub(crate) prompt: Regex,
    /// Matches the first line of an error.
    pub(crate) error: Regex,
    /// Whether a statement runs only after its semicolon.
    pub(crate) needs_semicolon: bool,
}

static DATABASES: LazyLock<[Database; 5]> = LazyLock::new(|| {
    let start = |text: &str| Regex::new(&format!("^(?:{text})")).expect("a constant");
    [
        Database {
            programs: &["psql"],
            prompt: start(r#"\S*[-=(*'"$!][*!?]?[#>] |>> "#),
            error: start(concat!(
                r"(?:psql:.*:\d+: )?(?:(?:ERROR|FATAL|PANIC):  |(?:error: )?invalid command \\)",
                r"|(?:\\connect: )?connection to server .* failed"
            )),
            needs_semicolon: true,
        },
        Database {
            programs: &["mysql", "mariadb"],
            prompt: start(r#"mysql> |(?:MariaDB|MySQL) \[.*\]> | +(?:[-'"`]|/\*)> "#),
            error: start(r"\W?ERROR(?: \d+ \(\w+\)| at line \d+|: )"),
            needs_semicolon: true,
        },
        Database {
            programs: &["sqlite3"],
            prompt: start(r"sqlite> |.{3}\.\.\.> "),
            error: start(r"(?:[A-Z][a-z]+ error|Error)(?: near line \d+)?: "),
            needs_semicolon: true,
        },
        Database {
            programs: &["redis-cli", "valkey-cli"],
            prompt: start(r"(?:redis |valkey |not )?\S+> "),
            // A refusal has one word in capitals, and then a sentence or an address.
            error: start(r"\(error\) |Could not connect to |[A-Z]{3,} .*[a-z:]"),
            needs_semicolon: false,
        },
        Database {
            programs: &["mongosh", "mongo"],
            prompt: start(r"[\w \[\]:-]*> |\.\.\. "),
            error: start(r"(?:Uncaught:? )?[A-Z]\w+Error\b"),
            needs_semicolon: false,
        },
    ]
});

impl Database {
    /// The database whose client a command names, also behind `su -c` or `ssh`.
    pub(crate) fn of(command: &str) -> Option<&'static Database> {
        let words = command.split(|c: char| c.is_whitespace() || "'\"`;|&()<".contains(c));
        let mut programs = words.filter_map(|word| word.rsplit('/').next());
        programs.find_map(|program| DATABASES.iter().find(|it| it.programs.contains(&program)))
    }
}

/// Whether a client of SQL has nothing left to run after this line.
pub(crate) fn ends_statement(line: &str) -> bool {
    static END: LazyLock<Regex> = LazyLock::new(|| {
        let commands = r"^\s*(?:[\\.]|(?i:use|exit|quit|source|status|delimiter)\b)";
        Regex::new(&format!(r";\s*(?:$|--|#|/\*)|\\[gG]|{commands}")).expect("a constant")
    });
    END.is_match(line)
}
