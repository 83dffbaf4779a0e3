//! How commands fail: with an exit code that scripts rely on, and a message that says what is
//! wrong, where, and what to do.

use crate::out::{self, Paint};
use atoll_api_types::DecodeError;
use std::fmt;

/// Exit codes. Scripts rely on them: never change what one means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// Failed for a reason that has no code of its own.
    Failed = 1,
    /// Wrong usage, or an invalid manifest.
    Usage = 2,
    /// The deploy failed; what ran before still runs.
    RolledBack = 3,
    /// The deploy failed, and what ran before no longer runs completely.
    NotRolledBack = 4,
    /// Nothing failed, but the command timed out.
    TimedOut = 5,
    /// Control can't be reached.
    Unreachable = 6,
    /// The token is missing, wrong, or may not do this.
    NotAuthorized = 7,
    /// `plan --exit-code`: a deploy would change something.
    Changes = 10,
    /// Ctrl-C.
    Interrupted = 130,
}

/// Why a command failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub exit: Exit,
    /// What is wrong; empty to say nothing.
    pub what: String,
    /// File and line, field, region, instance: where it is wrong.
    pub place: Option<Box<str>>,
    /// What to do about it.
    pub fix: Option<Box<str>>,
    /// Extra lines, such as a program's last output.
    pub details: Vec<String>,
    /// Invalid fields of the request, and what is wrong with each.
    pub faults: Vec<(String, String)>,
    /// Another deploy of the app is running.
    pub busy: bool,
    /// Control accepts connections but does not respond: retrying at once is useless.
    pub silent: bool,
}

impl From<DecodeError> for Failure {
    fn from(error: DecodeError) -> Self {
        Self::failed(out::harmless(&error.to_string()))
            .fix("check that the context's address is Atoll's API, and use a CLI of the platform's version")
    }
}

impl Failure {
    /// A failure with a message; the other methods add details.
    pub(crate) fn new(exit: Exit, what: impl Into<String>) -> Self {
        Self {
            exit,
            what: what.into(),
            place: None,
            fix: None,
            details: Vec::new(),
            faults: Vec::new(),
            busy: false,
            silent: false,
        }
    }

    /// Exits with a code and prints nothing.
    pub(crate) fn silent(exit: Exit) -> Self {
        Self::new(exit, "")
    }

    /// A general failure ([`Exit::Failed`]).
    pub(crate) fn failed(what: impl Into<String>) -> Self {
        Self::new(Exit::Failed, what)
    }

    /// The user's input is invalid ([`Exit::Usage`]).
    pub(crate) fn usage(what: impl Into<String>) -> Self {
        Self::new(Exit::Usage, what)
    }

    /// Adds what to do about it.
    #[must_use]
    pub(crate) fn fix(mut self, fix: impl Into<String>) -> Self {
        self.fix = Some(fix.into().into());
        self
    }

    /// Adds where the problem is.
    #[must_use]
    pub(crate) fn place(mut self, place: impl Into<String>) -> Self {
        self.place = Some(place.into().into());
        self
    }

    /// Adds lines, such as a program's output.
    #[must_use]
    pub(crate) fn details(mut self, details: impl IntoIterator<Item = String>) -> Self {
        self.details.extend(details);
        self
    }

    /// Prints it to stderr.
    pub(crate) fn print(&self) {
        if !self.what.is_empty() {
            let text = self.to_string();
            let text = text.strip_prefix("error:").unwrap_or(&text);
            out::note(&format!("{}{text}", out::for_stderr(Paint::Error, "error:")));
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}", self.what)?;
        if let Some(place) = &self.place {
            write!(f, "\n  where: {place}")?;
        }
        for (field, message) in &self.faults {
            write!(f, "\n  {field}: {message}")?;
        }
        for line in &self.details {
            write!(f, "\n    {}", out::plain(line))?;
        }
        if let Some(fix) = &self.fix {
            write!(f, "\n  fix: {fix}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Failure {}

/// A system error with what the CLI was doing: `cannot read x: no such file`.
pub(crate) fn io(doing: impl fmt::Display, error: &std::io::Error) -> Failure {
    Failure::failed(format!("{doing}: {error}"))
}

/// A client-only build was asked to run or install a node.
pub(crate) fn client_only() -> Failure {
    Failure::usage("this is a client-only build, which can't run or install nodes").fix(
        "run this command with the full `atoll` on Linux; `atoll login URL` connects this one to a platform",
    )
}

/// What commands return.
pub(crate) type Outcome<T = ()> = Result<T, Failure>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_codes_are_those_of_the_contract() {
        let codes = [
            (Exit::Failed, 1),
            (Exit::Usage, 2),
            (Exit::RolledBack, 3),
            (Exit::NotRolledBack, 4),
            (Exit::TimedOut, 5),
            (Exit::Unreachable, 6),
            (Exit::NotAuthorized, 7),
            (Exit::Changes, 10),
            (Exit::Interrupted, 130),
        ];
        for (exit, code) in codes {
            assert_eq!(exit as u8, code);
        }
    }

    #[test]
    fn a_failure_says_what_where_and_what_to_do() {
        let failure = Failure::failed("no").place("a:1").fix("try b").details(["x\u{7}".to_owned()]);
        assert_eq!(failure.to_string(), "error: no\n  where: a:1\n    x\\u{7}\n  fix: try b");
    }
}
