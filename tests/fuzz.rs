//! Compiles the targets of `fuzz/` without libFuzzer, and runs their seeds.

#![expect(unused_attributes, reason = "under cargo-fuzz, each target is the root of a program")]
#![expect(clippy::let_underscore_must_use, reason = "some calls must only end without a panic")]

use std::path::Path;

#[path = "../fuzz/fuzz_targets/graph.rs"]
mod graph;
#[path = "../fuzz/fuzz_targets/mode.rs"]
mod mode;
#[path = "../fuzz/fuzz_targets/record.rs"]
mod record;
#[path = "../fuzz/fuzz_targets/rules.rs"]
mod rules;
#[path = "../fuzz/fuzz_targets/seal.rs"]
mod seal;
#[path = "../fuzz/fuzz_targets/sema.rs"]
mod sema;
#[path = "../fuzz/fuzz_targets/site.rs"]
mod site;
#[path = "../fuzz/fuzz_targets/template.rs"]
mod template;
#[path = "../fuzz/fuzz_targets/yaml.rs"]
mod yaml;

/// Stands in for the macro of libFuzzer. Makes the function `test_input` from the body of a target.
macro_rules! fuzz_target {
    (|$input:ident: $kind:ty| $body:block) => {
        pub(super) fn test_input($input: $kind) $body
    };
}
pub(crate) use fuzz_target;

fn seeds(target: &str) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/seeds").join(target);
    let files = folder.read_dir().expect("the seeds of the target").flatten();
    files.map(|file| std::fs::read(file.path()).expect("a seed")).collect()
}

/// The assertions are in the targets.
#[test]
fn targets_with_seeds_pass_them() {
    for seed in seeds("record") {
        record::test_input(&seed);
    }
    for (name, run) in [
        ("rules", rules::test_input as fn(&str)),
        ("site", site::test_input),
        ("template", template::test_input),
    ] {
        for seed in seeds(name) {
            run(&String::from_utf8_lossy(&seed));
        }
    }
}

/// The graph files of the YAML tests are the seeds of these two targets.
#[test]
fn yaml_and_graph_targets_pass_the_sample_files() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/yaml");
    let mut valid = 0;
    let mut invalid = 0;
    for file in folder.read_dir().unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "yaml") {
            continue;
        }

        println!("{}", path.display());
        let text = String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned();
        yaml::test_input(&text);
        graph::test_input(&text);
        match quorate::yaml::parse(&text).0 {
            Some(_) => valid += 1,
            None => invalid += 1,
        }
    }
    // `graph` checks only valid files, and `yaml` mostly the messages of invalid ones.
    assert!(valid >= 10 && invalid >= 10, "{valid} valid and {invalid} invalid files");
}

#[test]
fn mode_and_sema_targets_pass_any_three_pieces() {
    let pieces =
        ["", "0", "0o", "7", "644", "8", "4294967296", "u", "=", "+", "rw", ",", ":", " ", "é"];
    for first in pieces {
        for second in pieces {
            for third in pieces {
                let text = [first, second, third].concat();
                mode::test_input(&text);
                sema::test_input(&text);
            }
        }
    }
}

#[test]
fn seal_target_passes_intact_and_damaged_fields() {
    seal::test_input(("", b"", 0, 0, "", b""));
    // The last value is long enough for a key. A key of zeros parses, but cannot encrypt.
    seal::test_input(("context", b"plain", 0, 0, "two\nlines", &[0; 32]));
    for position in (0..128).step_by(5) {
        seal::test_input(("context", b"plain", position, 1, "text", &[9; 32]));
    }
}
