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
fn each_target_passes_its_seeds() {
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

    // These targets have no seeds.
    let text = "graph: g\nresources:\n  noop: [{name: a}]\n";
    graph::test_input(text);
    yaml::test_input(text);
    mode::test_input("0644");
    sema::test_input("db:2");
    seal::test_input(("context", b"plain", 7, 1, "text", b"bytes"));
}
