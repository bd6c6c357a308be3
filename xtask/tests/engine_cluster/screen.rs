//! Tests `cluster status --watch` on a pseudo-terminal.

use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::time::Instant;

use super::{Named, need_engine};

#[test]
#[ignore = "needs a container engine"]
fn engine_watched_status_restores_the_terminal() {
    need_engine();
    let demo = Named::new("watch");
    demo.expect(0, &["up", "--nodes", "2", "--voters", "1", "--wait", "60s"]);
    for key in [b"q", b"\x03"] {
        let watch = format!(
            "stty rows 30 cols 120; stty -g; {} cluster --name {} status --watch; \
             echo \"code $?\"; stty -g",
            env!("CARGO_BIN_EXE_xtask"),
            demo.name
        );
        let mut script = Command::new("script");
        script.args(["-qec", &watch, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut terminal = script.spawn().unwrap();
        let mut keys = terminal.stdin.take().unwrap();
        let mut out = terminal.stdout.take().unwrap();
        let (sender, shown) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let (mut all, mut piece) = (Vec::new(), [0; 4096]);
            while let Ok(count @ 1..) = out.read(&mut piece) {
                all.extend_from_slice(&piece[..count]);
                if sender.send(String::from_utf8_lossy(&all).into_owned()).is_err() {
                    return;
                }
            }
        });
        let (mut text, start) = (String::new(), Instant::now());
        while !(text.contains("healthy") && text.contains("press q or Ctrl-C to exit")) {
            // The command keeps redrawing the screen, so `recv_timeout` may never time out. Limit
            // the total wait, in case the expected text never appears.
            assert!(start.elapsed() < super::DEADLINE, "{text}");
            text = shown.recv_timeout(super::DEADLINE).unwrap_or_else(|_| {
                panic!("the screen does not appear: {text}");
            });
        }
        keys.write_all(key).unwrap();
        for more in shown.iter() {
            text = more;
        }
        assert!(terminal.wait().unwrap().success());
        for part in ["\u{1b}[?1049h", "\u{1b}[?1049l", "leader", "h2", "FAULTS", "code 0"] {
            assert!(text.contains(part), "{part} is not in\n{text:?}");
        }
        let settings: Vec<&str> =
            text.lines().map(str::trim).filter(|line| line.matches(':').count() > 20).collect();
        assert_eq!(settings.len(), 2, "{text:?}");
        assert_eq!(settings[0], settings[1], "the terminal was not restored");
    }
}
