//! Tests `cluster view` and the recordings of the book, in Chromium.

mod book;
mod curious_reader;
mod live;
mod real;
mod saved;
mod system;
mod tour;

use chapters::commands::build::devtools::{self, Tab, View};
use serde_json::{Value, json};

use super::{eventually, skip};

const DESK: View = View { name: "desk", size: (1280, 800), phone: false, dark: false };
/// The sentences in the list of a player.
const SENTENCES: &str =
    "[...document.querySelectorAll('.story li span')].map((it) => it.lastChild.textContent)";

/// A page in the browser.
struct Page(Tab);

impl Page {
    /// Returns `None` if this machine has no Chromium.
    fn blank() -> Option<Page> {
        let Ok(program) = devtools::program() else {
            skip::unless_ci("this test needs Chromium; on Debian, run: apt install chromium");
            return None;
        };
        let mut tab = Tab::open(&program).unwrap();
        tab.view(DESK).unwrap();
        Some(Page(tab))
    }

    #[track_caller]
    fn value(&mut self, expression: &str) -> Value {
        self.0.value(expression).unwrap()
    }

    #[track_caller]
    fn texts(&mut self, expression: &str) -> Vec<String> {
        serde_json::from_value(self.value(expression)).unwrap()
    }

    /// The text of all elements that a selector finds.
    fn text(&mut self, selector: &str) -> String {
        let all = format!("[...document.querySelectorAll({selector:?})]");
        self.texts(&format!("{all}.map((it) => it.textContent)")).join("\n")
    }

    /// Waits until the text of the elements contains `wanted`.
    #[track_caller]
    fn shows(&mut self, selector: &str, wanted: &str) {
        eventually(|| {
            let text = self.text(selector);
            if text.contains(wanted) { Ok(()) } else { Err(format!("{wanted:?} in {text:?}")) }
        });
    }

    /// Waits for an element, and clicks it.
    #[track_caller]
    fn click(&mut self, selector: &str) {
        let click = "dispatchEvent(new MouseEvent('click', {bubbles: true}))";
        let script = format!("document.querySelector({selector:?})?.{click} !== undefined");
        eventually(|| if self.value(&script) == true { Ok(()) } else { Err(selector) });
    }

    fn sentences(&mut self) -> Vec<String> {
        self.texts(SENTENCES)
    }

    /// Presses and releases a key.
    fn press(&mut self, key: &str) {
        let (code, text) = match key {
            "Tab" => (9, ""),
            "Enter" => (13, "\r"),
            _ => unreachable!("no code for {key}"),
        };
        for kind in ["keyDown", "keyUp"] {
            let event =
                json!({"type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text});
            self.0.call("Input.dispatchKeyEvent", &event).unwrap();
        }
    }

    #[track_caller]
    fn assert_console_is_empty(&mut self) {
        let said = Vec::from_iter(self.0.events().iter().filter_map(devtools::said));
        assert_eq!(said, Vec::<String>::new());
    }
}
