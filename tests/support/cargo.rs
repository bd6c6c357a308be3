//! Asks cargo for paths. They depend on its version and on the user's settings.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;

use crate::Said;

/// The target directory of the workspace.
pub(crate) static TARGET: LazyLock<PathBuf> = LazyLock::new(|| {
    if let Some(given) = std::env::var_os("CARGO_TARGET_DIR") {
        return root().join(given);
    }
    let metadata = cargo(&["metadata", "--no-deps", "--offline", "--format-version=1"]).json();
    metadata["target_directory"].as_str().expect("the target directory").into()
});

/// Builds the debug agent unless it is up to date, and returns its path.
pub(crate) fn build_agent() -> PathBuf {
    let built = cargo(&["build", "--workspace", "--bin=quorate", "--message-format=json"]);
    let mut messages = built.out.lines().flat_map(serde_json::from_str::<Value>);
    messages.find_map(|message| message["executable"].as_str().map(Into::into)).expect("the agent")
}

fn cargo(arguments: &[&str]) -> Said {
    Said::run(Command::new(env!("CARGO")).args(arguments).current_dir(root())).exits(0)
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the workspace")
}
