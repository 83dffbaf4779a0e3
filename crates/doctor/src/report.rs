//! All findings of one examination.

use crate::{Check, Finding, Severity};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Problems of one check that are kept apart. The bound is for each check, so that a tenant's thousand domains can't
/// hide a full disk.
pub(crate) const PER_CHECK_MAX: usize = 50;
/// The subject that stands for all beyond that bound.
pub(crate) const OTHERS: &str = "(others)";

/// What an examination has found. It has at most one finding for a check and a subject.
#[derive(Debug, Clone, Default)]
pub struct Report {
    pub findings: Vec<Finding>,
    /// Subjects that could not be examined in full: a missing finding does not mean that a problem is over.
    pub unknown: BTreeSet<String>,
}

impl Report {
    /// For people: the problems, worst first, and then one finding about `whole` for each check that found none.
    #[must_use]
    pub fn summary(&self, whole: &str) -> Vec<Finding> {
        let mut summary = Vec::new();
        for check in Check::ALL {
            let of_check = self.findings.iter().filter(|finding| finding.check == *check);
            let (passed, mut problems): (Vec<_>, Vec<_>) =
                of_check.partition(|finding| finding.severity == Severity::Ok);
            if let Some(first) = passed.first().filter(|_| problems.is_empty()) {
                let text = match check {
                    // These have the age of a backup, the oldest first.
                    Check::ControlBackup | Check::BackupVerification => &first.summary,
                    _ => check.passed(),
                };
                summary.push(check.ok(whole, &format!("{text} ({} checked)", passed.len())));
            }
            problems.sort_by_key(|finding| Reverse(finding.severity));
            let (shown, rest) = problems.split_at(problems.len().min(PER_CHECK_MAX));
            summary.extend(shown.iter().copied().cloned().chain(others(rest)));
        }
        summary.sort_by_key(|finding| Reverse(finding.severity));
        summary
    }
}

/// One finding that stands for several of the same check.
pub(crate) fn others(findings: &[&Finding]) -> Option<Finding> {
    let worst = findings.iter().max_by_key(|finding| finding.severity)?;
    let summary = format!("{} more, such as {}: {}", findings.len(), worst.subject, worst.summary);
    Some(worst.check.graded(worst.severity, OTHERS, &summary, worst.advice.as_deref()?))
}
