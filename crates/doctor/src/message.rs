//! Words a message about alerts, for a webhook and as a mail.

use crate::Severity;
use crate::alerts::Alert;
use crate::words::counted;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Slack splits messages of more than 4000 characters.
const CHAT_BYTES_MAX: usize = 3_500;
/// Receivers refuse large bodies, and would do so at every retry.
const LISTED_MAX: usize = 100;

/// What a receiver is told at once, as a mail or as JSON.
#[derive(Debug, Clone)]
pub struct Message<'a> {
    platform: &'a str,
    alerts: Vec<&'a Alert>,
}

impl<'a> Message<'a> {
    /// A message about alerts, which are sorted by importance. `platform` tells the operator's platforms apart.
    #[must_use]
    pub fn new(platform: &'a str, alerts: &'a [Alert]) -> Self {
        // Checks take turns, so that each is named before the text is cut.
        let mut turns = BTreeMap::<_, usize>::new();
        let with_turn = |alert: &'a Alert| {
            let turn = turns.entry((alert.finding.check, alert.is_resolved())).or_default();
            *turn += 1;
            (*turn, alert)
        };
        let mut alerts: Vec<_> = alerts.iter().map(with_turn).collect();
        alerts.sort_by_key(|(turn, alert)| (alert.is_resolved(), *turn));
        Self { platform, alerts: alerts.into_iter().map(|(_, alert)| alert).collect() }
    }

    /// A message that only tries the delivery.
    #[must_use]
    pub fn test(platform: &'a str) -> Self {
        Self::new(platform, &[])
    }

    fn title(&self) -> String {
        let of_level = |level| match self.alerts.iter().filter(|alert| alert.level == level).count() {
            0 => None,
            count if level == Severity::Ok => Some(format!("{count} resolved")),
            count => Some(counted(count, level.as_str())),
        };
        let counts: Vec<_> =
            [Severity::Error, Severity::Warning, Severity::Ok].into_iter().filter_map(of_level).collect();
        let what =
            if counts.is_empty() { "a test of alerts; nothing to do".to_owned() } else { counts.join(", ") };
        format!("Atoll at {}: {what}", self.platform)
    }

    fn text(&self, bytes_max: usize, escape: fn(&str) -> String) -> String {
        let mut text = escape(&self.title());
        for (index, alert) in self.alerts.iter().enumerate() {
            let paragraph = escape(&paragraph(alert));
            if index == LISTED_MAX || text.len() + paragraph.len() > bytes_max {
                let more = self.alerts.len() - index;
                return format!("{text}\n\nAnd {more} more. `atoll alerts` lists those that fire.");
            }
            text = text + "\n\n" + &paragraph;
        }
        text
    }

    /// The body for a webhook. Chat services show `text`; programs read the rest.
    #[must_use]
    pub fn json(&self) -> Value {
        let described = |alert: &&Alert| {
            let mut value = json!(alert.finding);
            value["status"] = json!(if alert.is_resolved() { "resolved" } else { "firing" });
            value["since_ms"] = json!(alert.since_ms);
            value
        };
        json!({
            "text": self.text(CHAT_BYTES_MAX, for_chat),
            "platform": self.platform,
            "alerts": self.alerts.iter().take(LISTED_MAX).map(described).collect::<Vec<_>>(),
            "omitted": self.alerts.len().saturating_sub(LISTED_MAX),
        })
    }

    /// The input for `sendmail`, which adds sender and date.
    #[must_use]
    pub fn mail(&self) -> String {
        let mut subject = self.title();
        if let [Alert { finding, .. }] = self.alerts[..] {
            subject += &format!(" ({} {})", finding.check.code(), finding.subject);
        }
        format!(
            "Subject: {}\nAuto-Submitted: auto-generated\nMIME-Version: 1.0\n\
             Content-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: 8bit\n\n{}\n",
            subject.replace(|c: char| !c.is_ascii_graphic(), " "),
            self.text(usize::MAX, str::to_owned)
        )
    }
}

fn paragraph(alert: &Alert) -> String {
    let found = &alert.finding;
    let (check, subject, summary) = (found.check.code(), &found.subject, &found.summary);
    if alert.is_resolved() {
        return format!("RESOLVED [{check}] {subject}\nIt was: {summary}");
    }
    let (level, advice) = (alert.level.as_str().to_uppercase(), found.advice.as_deref().unwrap_or_default());
    format!("{level} [{check}] {subject}: {summary}\nWhat to do: {advice}")
}

/// Keeps quoted text from mentioning people or disguising links: by Slack's escapes, and by a space of no width for
/// services that read `@all` and Markdown.
fn for_chat(text: &str) -> String {
    let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    escaped.replace('@', "@\u{200b}").replace("](", "]\u{200b}(")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Check, Finding};

    fn firing(finding: Finding) -> Alert {
        Alert { level: finding.severity, finding, since_ms: 0, told: BTreeMap::new() }
    }

    #[test]
    fn quoted_text_stays_text() {
        let text = format!("<!channel> @all [a](b)\r\nBcc: x\n.\n~!id\u{1b}{}", "ü".repeat(900));
        let alerts = [firing(Check::Records.error(&text, &text, &text))];
        let message = Message::new("example.com", &alerts);
        let chat = message.json()["text"].as_str().unwrap().to_owned();
        assert!(
            chat.contains("&lt;!channel&gt;") && !chat.contains("@all") && !chat.contains("]("),
            "{chat}"
        );
        let mail = message.mail();
        assert!(mail.split_once("\n\n").unwrap().0.is_ascii() && !mail.contains(['\r', '\u{1b}']));
        assert!(mail.lines().all(|line| line.len() <= 998 && !line.starts_with(['B', '.', '~'])), "{mail}");
    }

    #[test]
    fn a_long_message_is_cut_after_every_check_was_named() {
        let mut alerts = vec![firing(Check::Node.error("a", &"gone ".repeat(20), "look")); 150];
        alerts.push(firing(Check::Disk.warning("b", "full", "look")));
        let body = Message::new("example.com", &alerts).json();
        let text = body["text"].as_str().unwrap();
        assert!(text.starts_with("Atoll at example.com: 150 errors, 1 warning\n"), "{text}");
        assert!(text.len() < 4_000 && text.contains("[disk]") && text.contains(" more. "), "{text}");
        assert_eq!(body["omitted"], 51);
    }
}
