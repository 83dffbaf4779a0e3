//! Reads the lines of `_redirects` and `_headers`, and collects their faults, so that one deploy names all of them.

use std::fmt;

/// Maximum line numbers that a message has for each cause.
const LINES_MAX: usize = 20;

/// The wrong lines of a site's rule files, by their cause.
#[derive(Debug, Default)]
pub struct RuleFaults(Vec<RuleFault>);

#[derive(Debug)]
struct RuleFault {
    file: &'static str,
    cause: &'static str,
    lines: Vec<usize>,
}

impl RuleFaults {
    /// Calls `add_rule` for each line that is neither empty nor a comment.
    pub(crate) fn read(
        &mut self,
        file: &'static str,
        text: &str,
        mut add_rule: impl FnMut(&str) -> Result<(), &'static str>,
    ) {
        let lines = (1..).zip(atoll_os::text::lines(text).map(str::trim));
        for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
            let Err(cause) = add_rule(line) else { continue };
            match self.0.iter_mut().find(|fault| (fault.file, fault.cause) == (file, cause)) {
                Some(fault) => fault.lines.push(number),
                None => self.0.push(RuleFault { file, cause, lines: vec![number] }),
            }
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for RuleFaults {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |RuleFault { file, cause, lines }: &RuleFault| {
            let numbers = Vec::from_iter(lines.iter().take(LINES_MAX).map(ToString::to_string)).join(", ");
            match lines.len().saturating_sub(LINES_MAX) {
                0 => format!("{file}:{numbers}: {cause}"),
                others => format!("{file}:{numbers} and {others} more: {cause}"),
            }
        };
        formatter.write_str(&Vec::from_iter(self.0.iter().map(describe)).join(". "))
    }
}
