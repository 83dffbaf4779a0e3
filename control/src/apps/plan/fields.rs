//! Names the manifest keys in which two specifications of a service differ.

use atoll_model::balance::BalanceSpec;
use atoll_model::{Listener, RequestLimits, ServiceSpec};

/// The keys that differ. The patterns list every field, so that a new one does not compile until it has a name here.
#[must_use]
pub(crate) fn changed_fields(old: &ServiceSpec, new: &ServiceSpec) -> Vec<&'static str> {
    let ServiceSpec {
        run,
        working_dir,
        env,
        secrets,
        templates,
        labels,
        protocol,
        public,
        drain_ms,
        stop_timeout_ms,
        checks,
        regions,
        calls,
        allow,
        proxy_env,
        port,
        ports,
        bundle,
        program,
        min_healthy_ms,
        limits,
        release,
        schedule,
        release_command,
        image,
        container,
        resources,
        volumes,
        sleep_after_ms,
        scaling,
        backup,
        balance,
        endpoints,
        catalogs,
        endpoint_tls,
        listeners,
        egress,
        egress_inspected,
        egress_fields,
        egress_by_gateway,
        traffic,
        telemetry,
    } = new;
    let RequestLimits { concurrency, request_body_bytes, hold_ms, .. } = limits;
    let BalanceSpec { algorithm, slow_start_ms, outlier, breaker } = balance;
    let timeouts = |limits: &RequestLimits| RequestLimits {
        concurrency: None,
        request_body_bytes: None,
        hold_ms: None,
        ..*limits
    };
    let before = &old.container;
    let atoll_model::ContainerSpec {
        read_only,
        entrypoint,
        args,
        user,
        working_dir: workdir,
        stop_signal,
        init,
        disk_bytes,
        shm_bytes,
        mounts,
        healthcheck,
    } = container;
    let exposed =
        |all: &[Listener], udp: bool| all.iter().filter(|one| one.udp == udp).cloned().collect::<Vec<_>>();
    let all = [
        ("image", old.image != *image),
        ("run", old.run != *run),
        ("entrypoint", before.entrypoint != *entrypoint),
        ("args", before.args != *args),
        ("read_only", image.is_some() && old.image.is_some() && before.read_only != *read_only),
        ("user", before.user != *user),
        ("working_dir", before.working_dir != *workdir),
        ("stop_signal", before.stop_signal != *stop_signal),
        ("init", before.init != *init),
        ("mount", before.mounts != *mounts),
        ("folder", old.working_dir != *working_dir),
        ("env", old.env != *env || old.secrets != *secrets || old.templates != *templates),
        ("labels", old.labels != *labels),
        ("protocol", old.protocol != *protocol),
        ("public", old.public != *public),
        ("drain", old.drain_ms != *drain_ms),
        ("stop_timeout", old.stop_timeout_ms != *stop_timeout_ms),
        ("check", old.checks != *checks || before.healthcheck != *healthcheck),
        ("regions", old.regions != *regions),
        ("calls", old.calls != *calls),
        ("allow", old.allow != *allow),
        ("port", old.port != *port),
        ("ports", old.ports != *ports),
        ("proxy_env", old.proxy_env != *proxy_env),
        (
            "egress",
            (&old.egress, &old.egress_inspected, &old.egress_fields)
                != (egress, egress_inspected, egress_fields),
        ),
        ("egress_via", old.egress_by_gateway != *egress_by_gateway),
        ("files", old.bundle != *bundle),
        (
            "resources",
            (old.resources, before.disk_bytes, before.shm_bytes) != (*resources, *disk_bytes, *shm_bytes),
        ),
        ("volume", old.volumes != *volumes),
        ("backup", old.backup != *backup),
        ("program", old.program != *program),
        ("min_healthy_time", old.min_healthy_ms != *min_healthy_ms),
        ("concurrency", old.limits.concurrency != *concurrency),
        ("limits", old.limits.request_body_bytes != *request_body_bytes),
        ("timeout", timeouts(&old.limits) != timeouts(limits)),
        ("sleep", old.sleep_after_ms != *sleep_after_ms || old.limits.hold_ms != *hold_ms),
        ("scale", old.scaling != *scaling),
        ("release", old.release != *release),
        ("schedule", old.schedule != *schedule),
        ("release_command", old.release_command != *release_command),
        ("endpoints", old.endpoints != *endpoints),
        ("discover", old.catalogs != *catalogs),
        ("tls", old.endpoint_tls != *endpoint_tls),
        ("tcp", exposed(&old.listeners, false) != exposed(listeners, false)),
        ("udp", exposed(&old.listeners, true) != exposed(listeners, true)),
        ("balance", old.balance.algorithm != *algorithm),
        ("slow_start", old.balance.slow_start_ms != *slow_start_ms),
        ("outlier", old.balance.outlier != *outlier),
        ("breaker", old.balance.breaker != *breaker),
        ("traffic", old.traffic != *traffic),
        ("telemetry", old.telemetry != *telemetry),
    ];
    all.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name).collect()
}
