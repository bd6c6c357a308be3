//! Shows the progress of long commands: bars on a terminal, and plain lines elsewhere.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
pub use quorate_protocol::text::counted;

/// Time between two updates of a progress bar.
const TICK: Duration = Duration::from_millis(120);

/// Writes a line. Ignores errors, for example if nobody reads the output.
pub fn say(out: &mut impl Write, line: std::fmt::Arguments<'_>) {
    // Write the whole line at once, so that the lines of several threads do not mix.
    let written = out.write_all(format!("{line}\n").as_bytes());
    drop(written);
}

/// The destination of progress messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ui {
    silent: bool,
    bars: bool,
}

/// One stage of a long command, with its progress bar.
pub struct Phase {
    bar: Option<ProgressBar>,
}

impl Ui {
    /// With `silent`, nothing is printed, which suits JSON output and internal callers. With
    /// `plain`, no progress bars are drawn.
    pub fn new(silent: bool, plain: bool) -> Ui {
        Ui { silent, bars: !silent && !plain && std::io::stdout().is_terminal() }
    }

    /// Prints a line with the label `about` in its first column, followed by `text`.
    pub fn line(&self, about: &str, text: &str) {
        if !self.silent {
            println!("{about:<10}{text}");
        }
    }

    /// Like [`Ui::line`], while another thread may be showing a bar. The bar moves down.
    pub fn line_over_bar(&self, about: &str, text: &str) {
        // A bar fills its line with spaces, so the cursor is at the end of that line.
        let erase = if self.bars { "\r\x1b[2K" } else { "" };
        self.line(&format!("{erase}{about:<10}"), text);
    }

    /// Starts a phase with a progress bar of `total` parts. If `total` is 0, a spinner is shown
    /// instead.
    pub fn phase(&self, about: &str, total: u64) -> Phase {
        if !self.bars {
            return Phase { bar: None };
        }
        let template = match total {
            0 => "{prefix:<10}{spinner} {msg}  {elapsed}",
            _ => "{prefix:<10}[{bar:10.##-}] {pos}/{len}  {elapsed}",
        };
        let template = template.replace(".##-", "");
        let style = ProgressStyle::with_template(&template)
            .unwrap_or_else(|_| ProgressStyle::default_bar())
            .progress_chars("##-");
        let bar = ProgressBar::new(total).with_style(style).with_prefix(about.to_owned());
        bar.enable_steady_tick(TICK);
        Phase { bar: Some(bar) }
    }
}

impl Phase {
    /// Advances the progress bar by one step.
    pub fn step(&self) {
        if let Some(bar) = &self.bar {
            bar.inc(1);
        }
    }

    /// Shows a status text next to the progress bar, such as what the command is waiting for.
    pub fn say(&self, text: &str) {
        if let Some(bar) = &self.bar {
            bar.set_message(text.to_owned());
        }
    }
}

impl Drop for Phase {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// A table with aligned columns. Each column is as wide as its longest cell. Two spaces separate
/// the columns, and lines have no trailing spaces.
pub fn table(rows: &[Vec<String>]) -> Vec<String> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|c| c.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells: Vec<String> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::table;

    #[test]
    fn columns_are_as_wide_as_their_longest_cell() {
        let rows = [vec!["NAME", "STATE"], vec!["h10", "-"], vec!["h1", "healthy"]];
        let rows: Vec<Vec<String>> =
            rows.iter().map(|row| row.iter().map(|cell| (*cell).to_owned()).collect()).collect();
        assert_eq!(table(&rows), ["NAME  STATE", "h10   -", "h1    healthy"]);
        assert_eq!(table(&[]), Vec::<String>::new());
    }
}
