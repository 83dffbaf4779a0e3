//! `docs/tutorial/getting-started.md`: its files are written and its commands typed as they stand there.

use crate::support::tutorial::{Shell, code_blocks};
use atoll_testkit::Platform;

const PAGE: &str = include_str!("../../../../../docs/tutorial/getting-started.md");

/// What the page begins with has happened already: the platform runs, and not where the page says.
const DONE: [&str; 3] = ["cargo build", "export PATH=", "atoll dev"];

/// A block of the page.
enum Block {
    File(&'static str, String),
    Commands(Vec<String>),
}

fn blocks() -> Vec<Block> {
    let block = |text: String| match text.lines().next().unwrap_or_default() {
        "manifest = 1" => Block::File("atoll.toml", text),
        "# server.py" => Block::File("server.py", text),
        _ => Block::Commands(
            text.lines()
                .filter(|line| !DONE.iter().any(|done| line.starts_with(done)))
                .map(str::to_owned)
                .collect(),
        ),
    };
    code_blocks(PAGE).into_iter().map(block).collect()
}

pub(super) fn is_followed_as_it_stands(platform: &Platform) {
    let mut shell = Shell::new(platform, "getting-started");
    let mut manifests = 0;
    for block in blocks() {
        match block {
            Block::File(name, text) => {
                let path = shell.folder.join(name);
                if name == "atoll.toml" && manifests == 0 {
                    // The first one is what `atoll init` has written. Other regions are there as comments.
                    let written = std::fs::read_to_string(&path).unwrap();
                    let others = |line: &&str| !line.starts_with("# ") || line.contains(". ");
                    let written: Vec<&str> = written.lines().filter(others).collect();
                    assert_eq!(written, text.lines().collect::<Vec<_>>());
                } else {
                    std::fs::write(path, text).unwrap();
                }
                manifests += usize::from(name == "atoll.toml");
            }
            Block::Commands(lines) => lines.iter().for_each(|line| shell.types(line)),
        }
    }
    assert_eq!(manifests, 2);
    for answer in [
        "<h1>Hello</h1>",
        "https://hello.localhost",
        "hello is deployed",
        "hello from fra",
        "hello is deleted",
    ] {
        assert!(shell.said.contains(answer), "nothing said `{answer}`:\n{}", shell.said);
    }
}
