//! Lets cargo run the compiler through `.cargo/rustc`, which shortens a first build.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Sets the wrapper for `command` and its children, unless the user has one, such as sccache.
pub(crate) fn set(command: &mut Command, root: &Path) {
    let variables = ["RUSTC_WRAPPER", "CARGO_BUILD_RUSTC_WRAPPER"];
    if variables.iter().any(|name| std::env::var_os(name).is_some()) {
        return;
    }
    if !is_configured(root, cargo_home()) {
        command.env("RUSTC_WRAPPER", root.join(".cargo/rustc"));
    }
}

fn cargo_home() -> Option<PathBuf> {
    let usual = || std::env::home_dir().map(|home| home.join(".cargo"));
    std::env::var_os("CARGO_HOME").map(PathBuf::from).or_else(usual)
}

/// Whether one of cargo's configuration files mentions a wrapper. A wrong yes only costs time.
fn is_configured(root: &Path, cargo_home: Option<PathBuf>) -> bool {
    for folder in root.ancestors().map(|folder| folder.join(".cargo")).chain(cargo_home) {
        for name in ["config.toml", "config"] {
            let text = std::fs::read_to_string(folder.join(name)).unwrap_or_default();
            if text.contains("rustc-wrapper") {
                return true;
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::tests::Scratch;

    #[test]
    fn wrapper_in_the_users_configuration_is_noticed() {
        for place in ["home/config.toml", "home/config", ".cargo/config.toml"] {
            let scratch = Scratch::new("configuration");
            let clone = scratch.path.join("clone");
            let home = Some(scratch.path.join("home"));
            scratch.write(place, "[build]\njobs = 2\n");
            assert!(!is_configured(&clone, home.clone()), "{place}");
            scratch.write(place, "[build]\nrustc-wrapper = \"sccache\"\n");
            assert!(is_configured(&clone, home), "{place}");
        }
    }

    #[test]
    fn crate_is_incremental_from_its_first_edit_on() {
        let scratch = Scratch::new("with spaces");
        let package = "[package]\nname = \"one\"\nedition = \"2024\"\n[workspace]\n";
        scratch.write("Cargo.toml", package);
        let target = scratch.path.join("target");
        let compiler = scratch.path.join("rustc");
        scratch.write("rustc", "#!/bin/sh\necho \"$*\" >>\"$0.log\"\nexec rustc \"$@\"\n");
        assert!(Command::new("chmod").arg("+x").arg(&compiler).status().unwrap().success());
        let compiles_with = |wrapper: &Path| {
            let mut cargo = crate::cargo();
            cargo.args(["build", "--offline", "--message-format=json"]).current_dir(&scratch.path);
            cargo.env("RUSTC_WRAPPER", wrapper).env("CARGO_TARGET_DIR", &target);
            cargo.env("RUSTC", &compiler).env("CARGO_BUILD_BUILD_DIR", &target);
            cargo.env_remove("CARGO_INCREMENTAL").env("CARGO_BUILD_INCREMENTAL", "true");
            let output = cargo.output().unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap().contains("\"fresh\":false")
        };
        let incremental_crates = || {
            let calls = fs::read_to_string(scratch.path.join("rustc.log")).unwrap();
            calls.matches("-C incremental=").count()
        };
        let wrapper = crate::root().join(".cargo/rustc");

        scratch.write("src/main.rs", "fn main() {}");
        assert!(compiles_with(&wrapper));
        assert_eq!(incremental_crates(), 0);
        assert!(!compiles_with(Path::new("")), "a plain cargo must accept the build");

        scratch.write("src/main.rs", "fn main() { println!() }");
        assert!(compiles_with(&wrapper));
        assert_eq!(incremental_crates(), 1);
    }
}
