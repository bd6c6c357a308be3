//! Notes the answers that `curl` gets.
//!
//! `curl.sh` takes the place of the program on each node, so it also sees the calls of scripts and
//! of `sudo`. It notes each answer in a file that belongs to the shell of the block.

use std::sync::LazyLock;

use regex::Regex;

/// Has the real `curl`, and the files of the shells.
const DIRECTORY: &str = "/usr/lib/quorate-book";

/// A command that puts the script in place of `curl`. Before version 8.3, curl cannot write the
/// notes, and stays.
pub(super) fn install() -> String {
    format!(
        "[ ! -d {DIRECTORY} ] && curl=$(command -v curl) && \
         [ -z \"$(curl -qsw '%output{{/dev/null}}' file:///dev/null)\" ] && \
         mkdir -p -m 777 {DIRECTORY}/http && cp \"$curl\" {DIRECTORY}/curl && \
         printf %s {} >\"$curl.new\" && chmod 755 \"$curl.new\" && mv \"$curl.new\" \"$curl\"",
        lab::quoted(include_str!("curl.sh"))
    )
}

/// Shell text that makes `curl.sh` note the answers for this shell.
pub(super) fn open_notes() -> String {
    let file = format!("{DIRECTORY}/http/$$");
    format!("__http=; ! (umask 0; : >|{file}) 2>/dev/null || __http={file}")
}

/// Shell text that prints these notes after a command, each as a mark.
pub(super) const REPORT: &str = "[ -z \"$__http\" ] || while read -r __line; do \
    case $__line in http*) __mark \"sign $__line\";; esac; done <\"$__http\";";

/// Removes the progress meter, which `curl` prints if it has no terminal.
pub(super) fn drop_meter(lines: &mut Vec<String>) {
    static METER: LazyLock<Regex> = LazyLock::new(|| {
        let size = r"[\d.]+[kMGT]?";
        let row = format!(r" *{size}(?: +{size}){{7}}(?: +[-\d]+:[-\d:]+){{0,3}} +{size} *$");
        Regex::new(&format!("^(?: +% Total +% Received| +Dload +Upload|{row})"))
            .expect("a constant")
    });

    // Newer versions leave the times blank. Such a row is only numbers, so it needs its heading.
    let mut has_heading = false;
    lines.retain(|line| {
        let is_meter = METER.is_match(line);
        has_heading |= is_meter && line.contains(['%', ':', 'D']);
        !(is_meter && has_heading)
    });
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn meter_is_dropped_with_and_without_times() {
        for times in ["--:--:-- 0:00:01 --:--:--", "   ", "00:01 00:01"] {
            let row = format!("100 615 100 615 0 0 1.2M 0 {times} 0");
            let numbers = "1 2 3 4 5 6 7 8 9";
            let lines = [numbers, "  % Total  % Received", "  Dload  Upload", &row, "saved"];
            let mut lines = lines.map(str::to_owned).to_vec();
            drop_meter(&mut lines);
            assert_eq!(lines, [numbers, "saved"]);
        }
    }
}
