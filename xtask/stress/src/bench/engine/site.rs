//! Writes the workload as a site in the style of `quorate new`: with several roles, comments and
//! empty lines, undos, and a template in every third file.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::workload;

const ROLES: [&str; 5] = ["base", "users", "database", "web", "monitoring"];
/// How many files follow each comment.
const PARAGRAPH: usize = 10;

/// A site with `n` files in the directory `target`.
#[derive(Clone, Copy)]
pub(super) struct BenchSite<'a> {
    pub(super) n: usize,
    pub(super) target: &'a Path,
}

impl BenchSite<'_> {
    /// Writes the site into `folder`, and returns its graph file.
    pub(super) fn write(&self, folder: &Path) -> anyhow::Result<PathBuf> {
        for role in ROLES {
            let mut text = format!("# The role {role}.\nresources:\n  file:\n");
            let own: Vec<usize> = (0..self.n).filter(|at| self.role_of(*at) == role).collect();
            for at in &own {
                text.push_str(&self.declaration(*at));
            }
            if own.is_empty() {
                text = "resources: {}\n".to_owned();
            }
            let file = role_file(folder, role);
            fs::create_dir_all(file.parent().unwrap_or(folder)).context("cannot make a folder")?;
            fs::write(file, text).context("cannot write the workload")?;
        }

        let file = folder.join("graph.yaml");
        fs::write(&file, self.graph_file()).context("cannot write the workload")?;
        Ok(file)
    }

    /// Returns the file of the role that declares file number `at`, and a text for it in which that
    /// file has the line `new`.
    pub(super) fn edited(
        &self,
        folder: &Path,
        at: usize,
        new: &str,
    ) -> anyhow::Result<(PathBuf, String)> {
        let file = role_file(folder, self.role_of(at));
        let text = fs::read_to_string(&file)?.replace(&written_line(at), new);
        Ok((file, text))
    }

    fn role_of(&self, at: usize) -> &'static str {
        ROLES[at * ROLES.len() / self.n]
    }

    fn graph_file(&self) -> String {
        let roles: String = ROLES.iter().map(|role| format!("- {role}\n")).collect();
        format!(
            "# The site of the benchmark.
language: 3
graph: bench
gone: remove        # undo a resource when it leaves the site

vars:
  filler: {}

roles:
{roles}
",
            workload::FILLER
        )
    }

    fn declaration(&self, at: usize) -> String {
        let path = self.target.join(workload::name(at));
        let mut text = String::new();
        if at.is_multiple_of(PARAGRAPH) {
            text.push_str(&format!("\n  # The files from number {at} on.\n"));
        }
        text.push_str(&format!(
            "  - name: {}\n    mode: '0644'\n    content: |\n      {}\n",
            path.display(),
            written_line(at)
        ));
        text
    }
}

fn role_file(folder: &Path, role: &str) -> PathBuf {
    folder.join("roles").join(role).join("role.yaml")
}

/// The content of a file as the site spells it.
fn written_line(at: usize) -> String {
    let line = workload::line(at);
    if at.is_multiple_of(3) { line.replace(workload::FILLER, "{{ filler }}") } else { line }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_changes_only_its_own_file() {
        let folder = tempfile::tempdir().unwrap();
        let site = BenchSite { n: 20, target: Path::new("/t") };
        site.write(folder.path()).unwrap();

        for at in [9, 10] {
            let (file, text) = site.edited(folder.path(), at, "new").unwrap();
            let old = fs::read_to_string(file).unwrap();
            let changed = old.lines().zip(text.lines()).filter(|(old, new)| old != new);
            assert_eq!(changed.count(), 1);
            assert!(
                text.contains(&format!(
                    "/t/f{at:06}\n    mode: '0644'\n    content: |\n      new\n"
                ))
            );
        }
    }
}
