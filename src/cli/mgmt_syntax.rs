//! Detects mgmt's old syntax `run --file FILE`. quorate rejects such a command, and prints its
//! equivalent in the current syntax.

use std::ffi::OsString;

/// If the arguments use the old syntax, returns a message that shows the current syntax.
pub(super) fn suggest_current_syntax(args: &[OsString]) -> Option<String> {
    let words: Vec<String> = args.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    if words.get(1).map(String::as_str) != Some("run") {
        return None;
    }
    let mut rest = vec!["quorate".to_owned(), "run".to_owned()];
    let mut file = None;
    let mut words = words.into_iter().skip(2);
    while let Some(word) = words.next() {
        if let Some(name) = word.strip_prefix("--file=") {
            file = Some(name.to_owned());
        } else if word == "--file" {
            file = Some(words.next().unwrap_or_else(|| "FILE".to_owned()));
        } else {
            rest.push(quote(&word));
        }
    }
    let file = file?;
    let modern = format!("{} yaml {}", rest.join(" "), quote(&file));
    Some(format!("error: `--file` was removed; put the format before the file:\n\n  {modern}"))
}

/// Quotes a word for a shell if necessary.
fn quote(word: &str) -> String {
    shlex::try_quote(word).unwrap_or(word.into()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(line: &str) -> Option<String> {
        suggest_current_syntax(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn old_file_option_prints_the_current_command() {
        let answer =
            ask("quorate run --file examples/etcd1a.yaml --hostname h1 --ideal-cluster-size 3");
        assert!(answer.is_some_and(|text| text.ends_with(
            "\n  quorate run --hostname h1 --ideal-cluster-size 3 yaml examples/etcd1a.yaml"
        )));
    }

    #[test]
    fn printed_command_quotes_file_names_with_spaces() {
        let args = ["quorate", "run", "--file=my graph.yaml"].map(OsString::from);
        assert!(
            suggest_current_syntax(&args)
                .is_some_and(|text| text.ends_with("yaml 'my graph.yaml'"))
        );
    }

    #[test]
    fn current_commands_get_no_answer() {
        assert_eq!(ask("quorate run yaml x.yaml"), None);
        assert_eq!(ask("quorate check --file x.yaml"), None);
    }
}
