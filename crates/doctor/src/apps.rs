//! Judges what belongs to apps: certificates, domains, instances, requests and backups.

use crate::finding::grade;
use crate::words::expiry;
use crate::{Check, Finding};
use atoll_model::ClusterName;

/// Fewer failures than this say little, whatever their share.
const FAILURES_MIN: u64 = 10;

/// A public certificate.
#[derive(Debug, Clone)]
pub struct Certificate<'a> {
    pub domain: &'a str,
    /// The only site that uses it.
    pub site: Option<&'a str>,
    pub cluster: &'a ClusterName,
    pub not_after_ms: u64,
    /// When it should have been replaced at the latest.
    pub overdue_ms: u64,
    /// Whether only its owner can replace it.
    pub is_uploaded: bool,
    /// Why the last attempt to renew it failed.
    pub order_error: Option<&'a str>,
}

impl Certificate<'_> {
    /// A warning once it is overdue, and an error in the last third of the time that is left then.
    #[must_use]
    pub fn examine(&self, now_ms: u64) -> Finding {
        let Self { domain, cluster: ClusterName { org, app, .. }, not_after_ms, overdue_ms, .. } = *self;
        let is_urgent = not_after_ms.saturating_sub(now_ms) <= not_after_ms.saturating_sub(overdue_ms) / 3;
        let subject = self.site.map_or_else(|| domain.to_owned(), |site| format!("{domain} at {site}"));
        let expires = expiry(not_after_ms, now_ms);
        let (summary, advice) = if self.is_uploaded {
            let site = self.site.map(|site| format!(" --site {site}")).unwrap_or_default();
            (
                format!("the uploaded certificate of {org}/{app} {expires}"),
                format!(
                    "upload a new one: `atoll domains add {} --app {app}{site} --cert FILE --key FILE`",
                    quoted(domain)
                ),
            )
        } else {
            let why = self.order_error.map(|why| format!(": {why}")).unwrap_or_default();
            (
                format!("the certificate of {org}/{app} {expires} and was not renewed{why}"),
                check_domain(domain),
            )
        };
        Check::Certificate.graded(grade(now_ms > overdue_ms, is_urgent), &subject, &summary, &advice)
    }
}

/// A domain as a word of a command: a shell would expand a wildcard.
fn quoted(domain: &str) -> String {
    if domain.starts_with('*') { format!("'{domain}'") } else { domain.to_owned() }
}

fn check_domain(domain: &str) -> String {
    format!("`atoll domains check {}` shows what DNS says and which records to set", quoted(domain))
}

/// A domain that has no certificate yet.
#[must_use]
pub fn without_certificate(domain: &str, order_error: Option<&str>) -> Finding {
    let why = order_error.unwrap_or("the CA has not issued it yet");
    let summary = format!("it is not served until it has a certificate: {why}");
    Check::CertificateOrder.warning(domain, &summary, &check_domain(domain))
}

/// A name of the platform whose last order has failed. Until its first one succeeds, it has a certificate that browsers
/// refuse. `is_of_account`: the CA has refused the platform's account, so no name gets one.
#[must_use]
pub fn failed_order(domain: &str, why: &str, is_of_account: bool) -> Finding {
    let summary = format!("the CA has not issued its certificate: {why}");
    match is_of_account {
        true => Check::CertificateOrder.error(
            domain,
            &summary,
            "correct the section `acme` with `atoll platform set`",
        ),
        false => Check::CertificateOrder.warning(
            domain,
            &summary,
            "its DNS must lead to the edges, with ports 80 and 443 open",
        ),
    }
}

/// A custom domain's DNS. It may lead elsewhere on purpose, such as to a CDN in front, so this is never an error.
#[must_use]
pub fn dns(domain: &str, problem: Option<&str>) -> Finding {
    problem
        .map_or_else(|| Check::Dns.pass(domain), |why| Check::Dns.warning(domain, why, &check_domain(domain)))
}

/// The DNS of the platform's zone, judged by one of its names.
#[must_use]
pub fn zone(zone: &str, problem: Option<&str>) -> Finding {
    let advice = format!(
        "the operator must delegate {zone} to the platform's name servers, or point `*.{zone}` at the edges"
    );
    problem.map_or_else(|| Check::Dns.pass(zone), |why| Check::Dns.warning(zone, why, &advice))
}

/// A service's instances that should run. `remedy` replaces the general advice.
#[must_use]
pub fn instances(cluster: &ClusterName, placed: u64, failing: u64, remedy: Option<String>) -> Finding {
    let summary =
        format!("{failing} of {placed} instances are unhealthy, have exited, or have lost their host");
    let advice = remedy.unwrap_or_else(|| {
        format!("`atoll instances {0}` shows which, and `atoll logs {0}` what they wrote", cluster.app)
    });
    Check::Instances.graded(grade(failing > 0, failing >= placed), &cluster.to_string(), &summary, &advice)
}

/// A service that should run, in regions that have no live host.
#[must_use]
pub fn without_host(cluster: &ClusterName, regions: &[&str]) -> Finding {
    let summary =
        format!("it has no instance, because there is no live host in {}", crate::words::listed(regions));
    let advice = "add a host there with `atoll nodes add`, or deploy it to a region from `atoll regions`";
    Check::Instances.error(&cluster.to_string(), &summary, advice)
}

/// A service's recent requests: a warning if `percent_max` of them fail, and an error if also half of them do.
/// `lost_hosts` have instances of the service, and are not reached.
#[must_use]
pub fn error_rate(
    cluster: &ClusterName,
    requests: u64,
    failures: u64,
    percent_max: f64,
    lost_hosts: &[&str],
) -> Finding {
    let percent = failures as f64 * 100.0 / requests.max(1) as f64;
    let is_high = failures >= FAILURES_MIN && percent >= percent_max;
    let summary =
        format!("{failures} of {requests} requests ({percent:.1} %) failed in the last five minutes");
    let app = &cluster.app;
    let advice = match lost_hosts {
        [] => format!(
            "`atoll explain --app {app}` shows where they fail; if a deploy caused it, `atoll rollback {app}` undoes that"
        ),
        hosts => format!(
            "the platform has lost contact with its instances on {}, which an operator must look into (`atoll nodes`); \
             `atoll instances {app}` shows them",
            crate::words::listed(hosts)
        ),
    };
    Check::ErrorRate.graded(
        grade(is_high, is_high && percent >= 50.0),
        &cluster.to_string(),
        &summary,
        &advice,
    )
}

/// The volumes that a service's instances use. `missing` says why the data of some is out of reach.
#[must_use]
pub fn volumes(cluster: &ClusterName, missing: Option<&str>) -> Finding {
    let advice = format!(
        "bring the disk back, restore a backup (`atoll backups {}`), or begin without the data (`atoll volumes remove ID \
         --lost`)",
        cluster.app
    );
    let summary = format!("an instance waits for its data: {}", missing.unwrap_or_default());
    Check::Volumes.graded(
        grade(missing.is_some(), missing.is_some()),
        &cluster.to_string(),
        &summary,
        &advice,
    )
}

/// Volumes that are older than one of their backups. `detail` has the commands.
#[must_use]
pub fn outdated_volumes(cluster: &ClusterName, detail: &str) -> Finding {
    let summary = format!("an instance waits for its data: {detail}");
    Check::Volumes.error(&cluster.to_string(), &summary, "the app's owner chooses one of the two")
}

/// Volumes in use whose host is gone or cut off. Their data is probably still there, so the advice gives nothing up.
#[must_use]
pub fn unreachable_volumes(cluster: &ClusterName, host: &str) -> Finding {
    let summary = format!("its volumes are on host {host}, with which control has lost contact");
    let advice = format!(
        "bring that host back; if it is lost for good, run `atoll nodes remove {host}` and restore a backup (`atoll \
         backups {}`)",
        cluster.app
    );
    Check::Volumes.warning(&cluster.to_string(), &summary, &advice)
}

/// A service's schedule. `lost_host` may still run its last job.
#[must_use]
pub fn schedule(cluster: &ClusterName, lost_host: Option<&str>) -> Finding {
    let subject = cluster.to_string();
    let Some(host) = lost_host else { return Check::Schedule.pass(&subject) };
    let summary = format!(
        "no job starts, because control has lost contact with host {host}, which may still run the last one"
    );
    let advice =
        format!("bring that host back, or make sure that it stays off and run `atoll nodes remove {host}`");
    Check::Schedule.warning(&subject, &summary, &advice)
}

/// The folder for backups of volumes. `problem` says why another control node lacks some of it.
#[must_use]
pub fn backup_folder(problem: Option<&str>) -> Finding {
    let Some(problem) = problem else { return Check::BackupFolder.pass("control") };
    let advice =
        "check that the other control nodes run, are upgraded, and have room in `control.backups.folder`";
    Check::BackupFolder.warning("control", problem, advice)
}

/// The last backup of a service's volumes.
#[must_use]
pub fn backup(cluster: &ClusterName, failure: Option<&str>) -> Finding {
    let subject = cluster.to_string();
    let Some(why) = failure else { return Check::Backup.pass(&subject) };
    let advice =
        format!("remove the cause, then run `atoll backups create {}/{}`", cluster.app, cluster.service);
    Check::Backup.warning(&subject, why, &advice)
}

/// A last backup during which its service has written to its files.
#[must_use]
pub fn inconsistent_backup(cluster: &ClusterName, cause: &str) -> Finding {
    Check::Backup.warning(
        &cluster.to_string(),
        &format!("the last backup may be inconsistent: {cause}"),
        inconsistency_advice(cause),
    )
}

/// How to get a consistent backup after one that was marked with this cause.
#[must_use]
pub fn inconsistency_advice(cause: &str) -> &'static str {
    if cause.contains("backup.max_pause") {
        "raise `backup.max_pause`, and choose a quiet time with `backup.schedule`"
    } else {
        "have `backup.before` write a dump to $ATOLL_DUMP_DIR, leave a temporary file out with `backup.exclude`, or \
         choose a quiet time with `backup.schedule`"
    }
}

/// A service's last backup, which lacks its dump or the data of a volume.
#[must_use]
pub fn incomplete_backup(cluster: &ClusterName, summary: &str) -> Finding {
    let advice = "restore an earlier backup if data is gone, or make a new one while the service runs; a volume that \
                  needs no backup belongs in `backup.exclude`";
    Check::Backup.warning(&cluster.to_string(), summary, advice)
}

/// The last verification of a service's backups, with the age of the newest one that it has found whole.
#[must_use]
pub fn backup_verification(cluster: &ClusterName, age_ms: u64, failure: &str) -> Finding {
    let (check, subject) = (Check::BackupVerification, cluster.to_string());
    if failure.is_empty() {
        return check.ok(
            &subject,
            &format!("the newest verified backup of {cluster} is {} h old", age_ms / 3_600_000),
        );
    }
    let advice = format!(
        "run `atoll backups create {}/{}`, which stores damaged parts again, and then `verify`. An earlier backup that \
         stays incomplete is reported until it expires",
        cluster.app, cluster.service
    );
    check.error(&subject, failure, &advice)
}

/// A database whose backups are whole, but on which it has failed, or was not started.
#[must_use]
pub fn restore_test(cluster: &ClusterName, has_failed: bool, cause: &str) -> Finding {
    let (check, subject, service) =
        (Check::BackupVerification, cluster.to_string(), format!("{}/{}", cluster.app, cluster.service));
    if !has_failed {
        return check.ok(
            &subject,
            &format!("the backups of {cluster} are whole, but no database was started on them: {cause}"),
        );
    }
    let advice = format!(
        "`atoll backups verify {service}` shows its output; correct `backup.before`, and make a new backup"
    );
    check.error(&subject, &format!("the database does not start on its newest backup: {cause}"), &advice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Severity::{Error, Ok, Warning};

    #[test]
    fn a_certificate_gets_more_urgent() {
        let certificate = Certificate {
            domain: "*.example.com",
            site: Some("fra1"),
            cluster: &"acme/shop/web".parse().unwrap(),
            not_after_ms: 90,
            overdue_ms: 69,
            is_uploaded: true,
            order_error: None,
        };
        let severities = [69, 70, 82, 83, 999].map(|now_ms| certificate.examine(now_ms).severity);
        assert_eq!(severities, [Ok, Warning, Warning, Error, Error]);
        assert!(
            certificate.examine(80).advice.unwrap().contains("add '*.example.com' --app shop --site fra1")
        );
    }

    #[test]
    fn a_lost_host_is_no_reason_to_roll_back() {
        let cluster = "acme/shop/web".parse().unwrap();
        let finding = |lost_hosts| format!("{:?}", error_rate(&cluster, 100, 60, 5.0, lost_hosts));
        assert!(finding(&[]).contains("atoll rollback shop"));
        let cut_off = finding(&["was1-a"]);
        assert!(cut_off.contains("was1-a") && !cut_off.contains("rollback"), "{cut_off}");
    }

    #[test]
    fn few_failures_are_no_error_rate() {
        let cluster = "acme/shop/web".parse().unwrap();
        let counts = [(0, 0), (9, 9), (1_000, 49), (1_000, 50), (20, 10)];
        let severities =
            counts.map(|(requests, failures)| error_rate(&cluster, requests, failures, 5.0, &[]).severity);
        assert_eq!(severities, [Ok, Ok, Ok, Warning, Error]);
    }
}
