//! Finds all commands of `quorate`, and records their help.

use lab::project::AGENT;

/// A command with its recorded help.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Command<'a> {
    /// The whole command, such as `quorate cluster status`.
    pub(crate) name: &'a str,
    /// What the help of the parent says about the command. Empty for the program itself.
    pub(crate) summary: &'a str,
    pub(crate) help: &'a [String],
}

impl Command<'_> {
    /// The anchor that mdBook gives to the command's heading.
    pub(crate) fn anchor(&self) -> String {
        self.name.replace(' ', "-")
    }
}

/// Runs a command line, and returns its output.
type Run<'a> = &'a dyn Fn(&str) -> anyhow::Result<Vec<String>>;

/// Returns the lines of the record, given the help of the program. Each command has a line with its
/// name, a tab and its summary, and then the lines of its help.
pub(crate) fn record(help: Vec<String>, run: Run<'_>) -> anyhow::Result<Vec<String>> {
    let mut record = Vec::new();
    add(&mut record, AGENT, "", help, run)?;
    Ok(record)
}

fn add(
    record: &mut Vec<String>,
    name: &str,
    summary: &str,
    help: Vec<String>,
    run: Run<'_>,
) -> anyhow::Result<()> {
    // An error message also has a line of usage.
    let is_error = help.first().is_some_and(|line| line.starts_with("error:"));
    let usage = format!("Usage: {name}");
    if is_error || !help.iter().any(|line| line.starts_with(&usage)) {
        anyhow::bail!("`{name} --help` printed no help: {}", help.join(" "));
    }

    let subcommands = subcommands(&help);
    record.push(format!("{name}\t{summary}"));
    record.extend(help.iter().map(|line| line.replace('\t', " ")));

    for (word, summary) in subcommands {
        let name = format!("{name} {word}");
        let help = run(&format!("{name} --help"))?;
        add(record, &name, &summary, help, run)?;
    }
    Ok(())
}

/// The word and the summary of each subcommand that a help lists, except `help` itself.
fn subcommands(help: &[String]) -> Vec<(String, String)> {
    // The commands may stand in several groups, each below its own heading.
    let is_heading = |line: &str| line.ends_with(':') && !line.starts_with(' ');
    let after_usage = help.iter().skip_while(|line| !line.starts_with("Usage:")).skip(1);
    let sections = after_usage.skip_while(|line| !is_heading(line));
    let list = sections.take_while(|line| !matches!(line.as_str(), "Arguments:" | "Options:"));

    let mut found: Vec<(String, String)> = Vec::new();
    for line in list.filter_map(|line| line.strip_prefix("  ")) {
        let (word, text) = line.split_once(' ').unwrap_or((line, ""));
        if !word.is_empty() {
            found.push((word.to_owned(), text.trim().to_owned()));
        } else if let Some((_, summary)) = found.last_mut() {
            *summary = format!("{summary} {}", text.trim()).trim().to_owned();
        }
    }
    found.retain(|(word, _)| word != "help");
    found
}

/// Reads the lines of [`record`]. The program itself comes first.
pub(crate) fn read(record: &[String]) -> Vec<Command<'_>> {
    let mut commands = Vec::new();
    for lines in record.chunk_by(|_, next| !next.contains('\t')) {
        if let Some((name, summary)) = lines[0].split_once('\t') {
            commands.push(Command { name, summary, help: &lines[1..] });
        }
    }
    commands
}

#[cfg(test)]
pub(crate) mod tests {

    use super::*;

    const PROGRAM: &str = "\
Usage: quorate <COMMAND>

Commands:
  host  Manage `hosts`, and say so in a
        second line

Write a site:
  new   Write a <site>
  help  Print this message

Options:
  -h, --help  Print help";

    fn help(command: &str) -> anyhow::Result<Vec<String>> {
        let text = match command {
            "quorate --help" => PROGRAM,
            "quorate host --help" => "Usage: quorate host\n\nCommands:\n  add\n          Add one",
            "quorate host add --help" => "Usage: quorate host add\t<URL>",
            "quorate new --help" => "Usage: quorate new",
            _ => anyhow::bail!("unexpected: {command}"),
        };
        Ok(text.lines().map(str::to_owned).collect())
    }

    /// The record of a program with three subcommands.
    pub(crate) fn recorded() -> Vec<String> {
        record(help("quorate --help").unwrap(), &help).unwrap()
    }

    #[test]
    fn subcommands_are_found_at_each_depth() {
        let record = recorded();
        let commands = read(&record);
        let found = Vec::from_iter(commands.iter().map(|command| (command.name, command.summary)));
        let wanted = [
            ("quorate", ""),
            ("quorate host", "Manage `hosts`, and say so in a second line"),
            ("quorate host add", "Add one"),
            ("quorate new", "Write a <site>"),
        ];
        assert_eq!(found, wanted);
        assert_eq!(commands[0].help.join("\n"), PROGRAM);
        assert_eq!(commands[2].help, ["Usage: quorate host add <URL>"]);
    }

    #[test]
    fn command_without_its_own_help_is_an_error() {
        for output in ["", "error: no\nUsage: quorate host", PROGRAM] {
            let run = |_: &str| anyhow::Ok(output.lines().map(str::to_owned).collect());
            let error = record(help("quorate --help").unwrap(), &run).unwrap_err().to_string();
            assert!(error.starts_with("`quorate host --help` printed no help"), "{error}");
        }
    }
}
