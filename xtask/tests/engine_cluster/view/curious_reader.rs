//! Plays a curious reader of the first site, who tries everything in a random order, and follows
//! each printed advice. The site must recover from all of it.
//!
//! `QUORATE_SEED` selects one seed, and `QUORATE_LONG` runs twenty.

use dice::Dice;

use super::live::Viewer;
use crate::engine_cluster::first_site::await_page;
use crate::engine_cluster::{Named, need_engine, wait_for};
use lab::project::FIRST_SITE;

const HOSTS: [&str; 3] = ["h1", "h2", "h3"];

#[derive(Clone, Copy, Debug)]
enum Move {
    EditGreeting,
    /// Presses the button with this word for a host.
    PressOnHost(&'static str),
    AddHost,
}

const MOVES: [Move; 7] = [
    Move::EditGreeting,
    Move::PressOnHost("kill"),
    Move::PressOnHost("start"),
    Move::PressOnHost("isolate"),
    Move::PressOnHost("heal"),
    Move::PressOnHost("delete"),
    Move::AddHost,
];

struct Reader {
    viewer: Viewer,
    demo: Named,
}

impl Reader {
    /// Runs `cargo xtask cluster`, which may fail, and returns its output.
    fn run(&self, words: &[&str]) -> String {
        let done = self.demo.command(words).current_dir(lab::paths::root()).output().unwrap();
        String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned()
    }

    fn deploy_greeting(&self, greeting: &str) -> String {
        let site = lab::paths::root().join(FIRST_SITE).join("site.yaml");
        let text = std::fs::read_to_string(site).unwrap();
        let text = text.replace("greeting: Hello", &format!("greeting: {greeting}"));
        let copy = tempfile::tempdir().unwrap();
        std::fs::write(copy.path().join("site.yaml"), text).unwrap();
        self.run(&["deploy", copy.path().to_str().unwrap()])
    }

    fn make(&self, next: Move, dice: &mut Dice) -> String {
        match next {
            Move::EditGreeting => {
                self.deploy_greeting(dice.pick(&["Howdy", "Grüß Gott", "<b>Hi</b> & bye"]).unwrap())
            }
            // The page offers a button only where it is possible, so the reader looks for it.
            Move::PressOnHost(word) => {
                for at in dice.order(HOSTS.len()) {
                    let answer = self.viewer.act(word, HOSTS[at]);
                    if !answer.contains(" 409 ") {
                        return answer;
                    }
                }
                String::new()
            }
            Move::AddHost => self.viewer.act("add", ""),
        }
    }

    /// Runs each command that an output advises, unless its line warns of the price.
    fn follow(&self, output: &str) {
        for line in output.lines().filter(|line| !line.contains("manage nothing")) {
            for command in line.split('`').skip(1).step_by(2) {
                let said = if command.starts_with("quorate ") {
                    let runs =
                        |host: &&str| self.demo.run(&["exec", host, "--", "true"]).status.success();
                    self.run(&["exec", HOSTS.into_iter().find(runs).unwrap(), "--", command])
                } else if let Some(words) = command.strip_prefix("cargo xtask cluster ") {
                    self.run(&Vec::from_iter(words.split(' ')))
                } else {
                    continue;
                };
                println!("advice: {command}\n{said}");
                assert!(!said.contains("no deploy is left"), "{line}");
            }
        }
    }
}

fn play(seed: u64) {
    let demo = Named::docker(format!("t-reader-{seed}-{}", std::process::id()));
    demo.expect(0, &["up", "--wait", "120s"]);
    let reader = Reader { viewer: Viewer::start(demo.command(&["view"])), demo };
    let deployed = reader.run(&["deploy", FIRST_SITE]);
    let link = deployed.split_once("open      ").expect(&deployed).1.trim();
    reader.viewer.steps("Delete its page");

    let mut dice = Dice::new(seed);
    for at in dice.order(MOVES.len()) {
        let output = reader.make(MOVES[at], &mut dice);
        println!("seed {seed}: {:?}\n{output}", MOVES[at]);
        reader.follow(&output);
    }

    reader.demo.expect(0, &["start", "--all"]);
    reader.demo.expect(0, &["heal"]);
    reader.demo.until(&["exec", "h1", "--", "quorate status --on all"]);

    // Without a quorum, no host could be added.
    let has_four = reader.run(&["status"]).contains("h4");
    let hosts = &["h1", "h2", "h3", "h4"][..3 + usize::from(has_four)];
    let output = reader.deploy_greeting("Goodbye");
    assert!(output.contains("converged"), "seed {seed}: {output}");
    await_page(link, hosts, "Goodbye");
    wait_for("a healthy cluster", || reader.demo.run(&["status"]).status.success());
}

// tier: long, repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs a container engine"]
fn engine_first_site_survives_a_curious_reader() {
    need_engine();
    match std::env::var("QUORATE_SEED") {
        Ok(seed) => play(seed.parse().unwrap()),
        Err(_) => crate::scaled(1..2, dice::shifted(1..21)).for_each(play),
    }
}
