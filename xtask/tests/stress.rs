//! Tests that `bench` and `chaos` behave like the toolkit's other commands, although another
//! program runs them.

use std::process::{Command, Output};

fn xtask(words: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_xtask")).args(words.split(' ')).output().unwrap()
}

fn printed(words: &str) -> String {
    let output = xtask(words);
    assert!(output.status.success(), "{words}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn help_lists_bench_and_chaos_and_shows_their_flags() {
    let overview = printed("--help");
    for (verb, flag) in [("bench", "--rounds"), ("chaos", "--seeds")] {
        let help = printed(&format!("{verb} --help"));
        assert!(help.contains(&format!("Usage: cargo xtask {verb} ")), "{help}");
        assert!(help.contains(flag), "{help}");
        assert_eq!(printed(&format!("help {verb}")), help);

        let listed = overview.lines().find_map(|line| line.trim().strip_prefix(verb));
        assert_eq!(listed.map(str::trim), help.lines().next(), "{overview}");
    }
}

#[test]
fn exit_codes_of_bench_and_chaos_reach_the_caller() {
    for (words, code) in [("bench --list", 0), ("chaos --seeds x", 2), ("bench nothing", 4)] {
        assert_eq!(xtask(words).status.code(), Some(code), "{words}");
    }
}
