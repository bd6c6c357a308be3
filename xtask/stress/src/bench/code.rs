//! `cargo xtask bench code`: the size of the debug agent's machine code. The time of each build
//! follows it, and unlike a time, it does not depend on the load of the machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context;
use object::{Object as _, ObjectSection as _, ObjectSymbol as _, SymbolKind};

use super::table::{self, Row};

/// Builds the debug agent. An optimised one no longer has all the code that was compiled.
pub(super) fn debug_agent() -> anyhow::Result<PathBuf> {
    lab::cargo::build("quorate", &["--workspace"])
}

pub(super) fn run(agent: &Path, json: Option<&Path>) -> anyhow::Result<ExitCode> {
    let rows = [measure(agent).with_context(|| format!("cannot measure {}", agent.display()))?];
    table::lines(&rows, &[]).iter().for_each(|line| println!("{line}"));
    if let Some(file) = json {
        table::append_json(&rows, file)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn measure(program: &Path) -> anyhow::Result<Row> {
    let bytes = fs::read(program)?;
    let file = object::File::parse(&*bytes).context("it is not a Linux program")?;
    let code = file.section_by_name(".text").context("it has no section `.text`")?;

    let also = match file.symbols().filter(|symbol| symbol.kind() == SymbolKind::Text).count() {
        0 => "stripped, but the goal is for a debug build".to_owned(),
        count => format!("{count} functions"),
    };
    let ours = code.size() as f64 / 1e6;
    Ok(Row { scenario: "machine code", n: 1, unit: "MB", ours, also, ..Row::default() })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn machine_code_is_a_part_of_the_program() {
        let program = std::env::current_exe().unwrap();
        let file_mb = fs::metadata(&program).unwrap().len() as f64 / 1e6;
        assert!((0.1..file_mb).contains(&measure(&program).unwrap().ours));
    }
}
