//! Asks BIRD whether any router listens to it.

use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::timeout;

const ASK_EVERY: Duration = Duration::from_secs(1);
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// Longest answer, in bytes: thousands of sessions.
const ANSWER_BYTES_MAX: u64 = 1024 * 1024;

/// Keeps up to date why no router hears of the addresses. `None`: one does, or there is no BIRD that answers. Never
/// returns.
pub(crate) async fn follow(socket: &Path, unheard: watch::Sender<Option<String>>) -> ! {
    loop {
        let answer = timeout(ANSWER_WITHIN, ask(socket)).await;
        let now = answer.ok().and_then(Result::ok).and_then(|answer| why_unheard(&answer));
        unheard.send_if_modified(|before| {
            let is_new = *before != now;
            *before = now;
            is_new
        });
        tokio::time::sleep(ASK_EVERY).await;
    }
}

async fn ask(socket: &Path) -> io::Result<String> {
    let mut lines = BufReader::new(UnixStream::connect(socket).await?.take(ANSWER_BYTES_MAX));
    // From then on, this connection can change nothing.
    lines.get_mut().get_mut().write_all(b"restrict\nshow protocols\n").await?;
    let mut answer = String::new();
    // 0000 ends the list.
    while !answer.ends_with("\n0000 \n") {
        if lines.read_line(&mut answer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(answer)
}

/// What the details of a BGP session begin with: its state, or the error that has stopped it.
const DETAILS: [&str; 10] = [
    "Idle",
    "Connect",
    "Active",
    "OpenSent",
    "OpenConfirm",
    "Established",
    "Close",
    "Passive",
    "Error",
    "Automatic",
];

/// Reads the answer to `show protocols`: after a code, or a space in its place, come name, protocol, table, state, time
/// and details. The time has as many words as the operator's `timeformat` gives it.
fn why_unheard(answer: &str) -> Option<String> {
    let session = |line: &str| {
        let line = line.strip_prefix("1002-").or_else(|| line.strip_prefix(' '))?;
        let mut words = line.split_whitespace();
        let (name, protocol) = (words.next()?, words.next()?);
        let details = words.skip(2).skip_while(|word| !DETAILS.iter().any(|start| word.starts_with(start)));
        (protocol == "BGP").then(|| (name.to_owned(), details.collect::<Vec<_>>().join(" ")))
    };
    let sessions: Vec<(String, String)> = answer.lines().filter_map(session).collect();
    if sessions.iter().any(|(_, details)| details.starts_with("Established")) {
        return None;
    }
    let Some((name, details)) = sessions.first() else {
        return Some("no router hears it: BIRD has no BGP session".to_owned());
    };
    let details = if details.is_empty() { "down" } else { details };
    Some(format!("no router hears it: BIRD's session `{name}` is {details}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "0001 BIRD 2.0.12 ready.\n0016 Access restricted\n2002-Name       Proto      Table      State  Since         Info\n";

    fn of(lines: &str) -> Option<String> {
        why_unheard(&format!("{HEAD}{lines}0000 \n"))
    }

    #[test]
    fn the_time_may_have_any_format() {
        for time in ["09:07:59", "2026-03-01 09:07:59", "2026-03-01 09:07:59.123", "Sun Mar 1 09:07:59 2026"]
        {
            assert_eq!(of(&format!("1002-up  BGP  ---  up  {time}  Established\n")), None, "{time}");
            let why = of(&format!("1002-up  BGP  ---  start  {time}  Connect\n"));
            assert_eq!(why.as_deref(), Some("no router hears it: BIRD's session `up` is Connect"));
        }
    }

    #[test]
    fn one_router_is_enough() {
        let device = "1002-device1    Device     ---        up     15:05:54.220  \n";
        let up = " up         BGP        ---        up     14:48:23.534  Established   \n";
        let refused = " up6        BGP        ---        start  15:05:54.220  Active        Socket: Connection refused\n";
        assert_eq!(of(&[device, refused, up].concat()), None);
        assert_eq!(
            of(&[device, refused].concat()).as_deref(),
            Some("no router hears it: BIRD's session `up6` is Active Socket: Connection refused")
        );
        let disabled = "1002-up         BGP        ---        down   15:05:54.220  \n";
        assert_eq!(of(disabled).as_deref(), Some("no router hears it: BIRD's session `up` is down"));
        assert_eq!(of(device).as_deref(), Some("no router hears it: BIRD has no BGP session"));
    }
}
