//! The keys of a service's tables. Those of `[service.NAME]` itself are in `atoll_model::spec::keys`.

use super::{KeyTable, key_table};

pub(crate) const DATABASE: KeyTable = key_table! {
    "`[service.NAME.database]`";
    "engine" {
        example: r#"engine = "redis""#,
        default: "required",
        text: r#"`"postgres"`, `"redis"` or `"mysql"`"#,
    }
    "version" {
        example: r#"version = "17""#,
        default: "that of `image`, or of the hosts' packages",
        text: "The tag of the official image, or the version from conda-forge",
    }
    "runtime" {
        example: r#"runtime = "provided""#,
        default: r#"`"image"`"#,
        text: r#"`"image"`: a container. `"provided"`: programs from conda-forge. `"host"`: the hosts' own programs"#,
    }
    "size" {
        example: r#"size = "20GiB""#,
        default: "no limit",
        text: "The [size](../guides/apps/volumes.md#size) of its volume",
    }
    "settings" {
        example: r#"settings = { max_connections = "200" }"#,
        default: "none",
        text: "The server's options, by the names in its own manual. Each value is a string",
    }
};

pub(crate) const BUILD: KeyTable = key_table! {
    "`[service.NAME.build]`";
    "context" {
        example: r#"context = "backend""#,
        default: r#"`"."`"#,
        text: "The folder of the source, relative to the manifest's",
    }
    "runtime" {
        example: r#"runtime = { python = "3.12" }"#,
        default: "none",
        text: "The versions that the build needs of `python`, `node`, `go`, `rust`, `ruby`, `php` and `java`: a \
            prefix, a range such as `\">=3.10\"` or `\"^20\"`, or `\"*\"`. One that the host lacks is \
            [provided](../guides/apps/builds.md#runtimes-and-packages)",
    }
    "packages" {
        example: r#"packages = ["libpq", "ffmpeg=7"]"#,
        default: "none",
        text: "Libraries and programs of conda-forge that the build and the app need",
    }
    "install" {
        example: r#"install = "npm ci""#,
        default: "none",
        text: "The shell command that installs dependencies",
    }
    "install_files" {
        example: r#"install_files = ["package.json", "package-lock.json"]"#,
        default: "the whole source, and `install` always runs",
        text: "The files and folders that `install` sees. Its result is reused while they, the command and the \
            runtime are unchanged",
    }
    "command" {
        example: r#"command = "npm run build""#,
        default: "none",
        text: "The shell command that builds the app, with the whole source",
    }
    "path" {
        example: r#"path = [".venv/bin"]"#,
        default: "none",
        text: "Folders of the result that come first in `PATH`, in the build and at run time",
    }
    "image" {
        example: r#"image = "python:3.12-slim""#,
        default: "the sandbox",
        text: "The base image in which the service is built and runs",
    }
    "args" {
        example: r#"args = { NODE_ENV = "production" }"#,
        default: "none",
        text: "Variables of the build, and values for `ARG` instructions. They can end up in the result, so don't \
            pass secrets",
    }
    "secrets" {
        example: r#"secrets = { NPM_TOKEN = "npm-token" }"#,
        default: "none",
        text: "Variables of the build, each with the name of a secret. A Dockerfile reads them with `RUN \
            --mount=type=secret,id=NPM_TOKEN`",
    }
    "dockerfile" {
        example: r#"dockerfile = "deploy/Dockerfile""#,
        default: "the context's `Dockerfile` or `Containerfile`",
        text: "The file that describes the build, relative to the context",
    }
    "target" {
        example: r#"target = "runtime""#,
        default: "the last stage",
        text: "The Dockerfile's stage to build",
    }
};

pub(crate) const CHECK: KeyTable = key_table! {
    "`[[service.NAME.check]]`";
    "kind" {
        example: r#"kind = "tcp""#,
        default: "required",
        text: "`\"http\"`: the path returns a good status. `\"http2\"`: the same over HTTP/2. `\"grpc\"`: gRPC's \
            [health service](https://github.com/grpc/grpc/blob/master/doc/health-checking.md) says that it serves. \
            `\"tcp\"`: the port accepts connections. `\"exec\"`: a command exits with status 0",
    }
    "port" {
        example: r#"port = "admin""#,
        default: "the main port",
        text: "The one of the service's `ports` to check",
    }
    "path" {
        example: r#"path = "/healthz""#,
        default: r#"required for `"http"` and `"http2"`"#,
        text: "The path to request",
    }
    "status" {
        example: "status = [200, 204]",
        default: "from 200 to 399",
        text: "The accepted statuses, or a single one",
    }
    "body" {
        example: r#"body = "ready""#,
        default: "anything",
        text: "A text that the response's body must contain, in its first 64 KiB",
    }
    "service" {
        example: r#"service = "shop.v1.Cart""#,
        default: "the whole server",
        text: r#"The service that `"grpc"` checks"#,
    }
    "run" {
        example: r#"run = ["./check"]"#,
        default: r#"required for `"exec"`"#,
        text: "The command and its arguments; it runs in the instance's folder, with its environment",
    }
    "every" {
        example: r#"every = "5s""#,
        default: r#"`"1s"`"#,
        text: "Time between two checks",
    }
    "timeout" {
        example: r#"timeout = "1s""#,
        default: r#"`"2s"`"#,
        text: "How long to wait for a response",
    }
    "grace" {
        example: r#"grace = "1m""#,
        default: r#"`"10s"`"#,
        text: "How long failures are ignored after a start. A deploy fails if a new instance isn't healthy after a \
            minute, or after `grace` if that is longer",
    }
    "up" {
        example: "up = 2",
        default: "`1`",
        text: "Consecutive successes until it is healthy",
    }
    "down" {
        example: "down = 5",
        default: "`3`",
        text: "Consecutive failures until it is unhealthy",
    }
};

pub(crate) const EGRESS: KeyTable = key_table! {
    "`[[service.NAME.egress]]`";
    "to" {
        example: r#"to = "https://api.example.com""#,
        default: "required",
        text: "The destination, written like the other entries",
    }
    "http" {
        example: r#"http = ["GET /v1/**"]"#,
        default: "everything",
        text: "The permitted methods (or `*`) and paths. Turns on inspection, and needs a [private \
            network](../guides/traffic/private-networks.md)",
    }
    "inspect" {
        example: "inspect = true",
        default: "only with `http`",
        text: "The sidecar terminates the program's TLS, so that HTTPS requests get the secrets too",
    }
    "bearer" {
        example: r#"bearer = { secret = "api-key" }"#,
        default: "none",
        text: "A secret that the sidecar sends as `Authorization: Bearer`",
    }
    "headers" {
        example: r#"headers = { X-Api-Key = { secret = "api-key" } }"#,
        default: "none",
        text: "Secrets that the sidecar sends in other header fields",
    }
};

pub(crate) const TIMEOUT: KeyTable = key_table! {
    "`[service.NAME.timeout]`";
    "connect" {
        example: r#"connect = "250ms""#,
        default: "1 s",
        text: "The longest wait until the instance's port accepts a connection; then `connect-timeout`",
    }
    "headers" {
        example: r#"headers = "10s""#,
        default: "60 s",
        text: "The longest wait until the response begins, counted from the end of the request; then \
            `instance-timeout`. At most an hour",
    }
    "total" {
        example: r#"total = "30s""#,
        default: "no limit",
        text: "The longest time for the whole request, with all attempts and the response's body; then \
            `deadline-exceeded`. A gRPC client's own deadline (`grpc-timeout`) counts too. WebSockets have no such \
            limit",
    }
    "idle" {
        example: r#"idle = "5m""#,
        default: "an hour",
        text: "How long neither side may send anything once the response has begun; then `idle-timeout`. At most a \
            day",
    }
    "websocket" {
        example: r#"websocket = "2h""#,
        default: "an hour",
        text: "The same for WebSockets; pings count",
    }
    "event_ping" {
        example: r#"event_ping = "15s""#,
        default: "none",
        text: "Edges write a comment into an event stream (`text/event-stream`) that has been silent for this long, \
            so that no client or proxy times it out",
    }
};

pub(crate) const LIMITS: KeyTable = key_table! {
    "`[service.NAME.limits]`";
    "request_body" {
        example: r#"request_body = "100MiB""#,
        default: "no limit",
        text: "The largest request body; beyond it, 413 `body-too-large`",
    }
};

pub(crate) const CONCURRENCY: KeyTable = key_table! {
    "`[service.NAME.concurrency]`";
    "unit" {
        example: r#"unit = "requests""#,
        default: r#"`"requests"`"#,
        text: r#"What is counted. A service that speaks TCP has `"connections"`"#,
    }
    "soft" {
        example: "soft = 40",
        default: "as `hard`",
        text: "The target for each instance. Above it, requests go to another instance or region if one has room",
    }
    "hard" {
        example: "hard = 60",
        default: "none",
        text: "The number that an instance never exceeds",
    }
    "queue" {
        example: r#"queue = { max = 200, wait = "5s" }"#,
        default: "none",
        text: "How many requests may wait for an instance at its hard limit, and how long; then 503 `instance-full`",
    }
    "auto" {
        example: "auto = true",
        default: "`false`",
        text: "Derives an additional limit from the instance's latency; see [adaptive \
            concurrency](../guides/traffic/load-balancing.md#adaptive-concurrency). `concurrency = \"auto\"` is \
            short for this",
    }
};

pub(crate) const OUTLIER: KeyTable = key_table! {
    "`[service.NAME.outlier]`";
    "consecutive_errors" {
        example: "consecutive_errors = 3",
        default: "`5`",
        text: "This many consecutive errors eject an instance; `0` turns this off. Errors are 502, 503 and 504, and \
            connections that are refused, reset or time out",
    }
    "success_rate" {
        example: "success_rate = { below_mean_by_sigma = 2.5, min_requests = 50 }",
        default: "1.9 and 100",
        text: "Ejects an instance whose success rate is this many standard deviations below the others' mean, and at \
            least five percentage points. It needs `min_requests` responses in ten seconds. `false` turns this off",
    }
    "times_median" {
        example: "times_median = 5",
        default: "off",
        text: "Ejects an instance whose usual latency is this many times that of the median instance",
    }
    "max_ejected" {
        example: r#"max_ejected = "30%""#,
        default: r#"`"50%"`"#,
        text: "The largest share of a region's instances that is ejected for their responses at a time, within each \
            part of a split or release",
    }
    "when_all_bad" {
        example: r#"when_all_bad = "fail""#,
        default: r#"`"spill"`"#,
        text: "What happens when no instance of a region is healthy. `\"spill\"`: another region gets the requests; \
            if there is none, they go to unhealthy instances. `\"panic\"`: they stay in the region and go to \
            unhealthy instances, because the checks may be wrong. `\"fail\"`: as `\"spill\"`, but unhealthy \
            instances get nothing; the requests fail with 503",
    }
};

pub(crate) const BREAKER: KeyTable = key_table! {
    "`[service.NAME.breaker]`";
    "connections" {
        example: "connections = 1000",
        default: "no limit",
        text: "TCP connections, and WebSockets and other upgraded connections",
    }
    "pending" {
        example: "pending = 200",
        default: "no limit",
        text: "Requests that wait because every instance has as many as `concurrency.hard` allows",
    }
    "requests" {
        example: "requests = 2000",
        default: "no limit",
        text: "Requests, including pending ones",
    }
};

pub(crate) const SCALE: KeyTable = key_table! {
    "`[service.NAME.scale]`";
    "cpu" {
        example: r#"cpu = "70%""#,
        default: "it does not count",
        text: "The target CPU utilization of an instance: of `resources.cpu`, or else of one core",
    }
    "queue" {
        example: r#"queue = { length = ["./queue-length"], each = 100 }"#,
        default: "none",
        text: "A command that prints a queue's length, and the target length per instance",
    }
};

pub(crate) const SLEEP: KeyTable = key_table! {
    "`[service.NAME.sleep]`";
    "after" {
        example: r#"after = "1m""#,
        default: r#"`"10m"`"#,
        text: "Time without requests after which an instance sleeps, in regions with `min = 0`",
    }
    "hold" {
        example: r#"hold = "5s""#,
        default: r#"`"20s"`"#,
        text: "How long a request waits while an instance starts",
    }
};

pub(crate) const RESOURCES: KeyTable = key_table! {
    "`[service.NAME.resources]`";
    "cpu" {
        example: "cpu = 1.5",
        default: "all of the host's",
        text: "CPU cores",
    }
    "memory" {
        example: r#"memory = "512MiB""#,
        default: "all of the host's",
        text: "Memory. A program that needs more is killed and restarted",
    }
    "processes" {
        example: "processes = 200",
        default: "no limit",
        text: "Processes and threads",
    }
    "disk" {
        example: r#"disk = "2GiB""#,
        default: "8 GiB for a container, and no limit for a program",
        text: "What it may write outside its volumes: see [disk limits](../operate/scheduling.md#disk-limits)",
    }
    "shm" {
        example: r#"shm = "256MiB""#,
        default: "as `memory`, or 1 GiB",
        text: "The size of a container's `/dev/shm`. What is in it counts toward `memory`",
    }
};

pub(crate) const MOUNT: KeyTable = key_table! {
    "`[[service.NAME.mount]]`";
    "source" {
        example: r#"source = "./nginx.conf""#,
        default: "required",
        text: "A file or folder below the manifest's folder",
    }
    "path" {
        example: r#"path = "/etc/nginx/nginx.conf""#,
        default: "required",
        text: "Where the container sees it, read-only",
    }
};

pub(crate) const VOLUME: KeyTable = key_table! {
    "`[[service.NAME.volume]]`";
    "name" {
        example: r#"name = "data""#,
        default: "required",
        text: "Its name. The program finds the folder's path in a variable, here `$VOLUME_DATA`",
    }
    "path" {
        example: r#"path = "/var/lib/data""#,
        default: "below `/volumes` in a container",
        text: "Where a container sees the folder; or, relative, the \
            [folder of the app](../guides/apps/volumes.md#keep-a-folder-of-the-app) that it replaces",
    }
    "size" {
        example: r#"size = "10GiB""#,
        default: "no limit",
        text: "The [most that it may hold](../guides/apps/volumes.md#size). Beyond it, writes fail, or the program is killed on a host without hard limits",
    }
    "from" {
        example: r#"from = "app""#,
        default: "the volume is its own",
        text: "The service whose volume of this name it [shares](../guides/apps/volumes.md#share-a-volume)",
    }
    "read_only" {
        example: "read_only = true",
        default: "`false`",
        text: "With `from`: whether its container can only read the volume",
    }
};

pub(crate) const BACKUP: KeyTable = key_table! {
    "`[service.NAME.backup]`";
    "schedule" {
        example: r#"schedule = "0 3 * * *""#,
        default: "a day after the last backup",
        text: "A cron schedule, as for jobs",
    }
    "time_zone" {
        example: r#"time_zone = "Europe/Berlin""#,
        default: r#"`"UTC"`"#,
        text: "The time zone of `schedule`",
    }
    "keep" {
        example: "keep = 30",
        default: "7",
        text: "How many backups are kept; 365 at most",
    }
    "before" {
        example: r#"before = ["pg_dump", "shop", "-f", "$ATOLL_DUMP_DIR/dump.sql"]"#,
        default: "none",
        text: "A command that runs beside the instance first. If it fails, so does the backup",
    }
    "exclude" {
        example: r#"exclude = ["data/cache"]"#,
        default: "none",
        text: "Files and folders that are left out, each beginning with a volume's name; no wildcards. Together with \
            `before`, a backup fails while the service does not run",
    }
    "max_pause" {
        example: r#"max_pause = "10s""#,
        default: r#"`"2s"`"#,
        text: "How long the service may be paused for a [snapshot](../guides/apps/volumes.md#back-up-a-database) of \
            its files in use; a minute at most. With `\"0s\"`, a backup is marked instead",
    }
    "archive" {
        example: r#"archive = "data/archive""#,
        default: "none",
        text: "A folder whose files the host [moves to the backup storage](../guides/apps/volumes.md#archive-a-log) \
            every 15 s, for point-in-time recovery",
    }
};

pub(crate) const RELEASE: KeyTable = key_table! {
    "`[service.NAME.release]`";
    "strategy" {
        example: r#"strategy = "canary""#,
        default: r#"`"rolling"`"#,
        text: "`\"rolling\"`: instance by instance. `\"canary\"`: a share of the requests at a time. \
            `\"bluegreen\"`: all requests at once. `\"immediate\"`: old instances stop first",
    }
    "steps" {
        example: r#"steps = ["1% 5m", "25% 10m"]"#,
        default: "5 %, 25 % and 50 %, five minutes each",
        text: "The canary's share of traffic at each step, and the step's duration",
    }
    "promote" {
        example: r#"promote = "manual""#,
        default: r#"`"auto"`"#,
        text: "Whether the new revision is promoted automatically after the last step",
    }
    "abort_if" {
        example: r#"abort_if = ["errors > 1% for 1m", "p99 > 800ms for 2m"]"#,
        default: "when it is worse than the old one",
        text: "Additional conditions that abort the release",
    }
    "first_region" {
        example: r#"first_region = "fra""#,
        default: "all regions",
        text: "The only region that gets the new revision in the first step",
    }
    "keep" {
        example: r#"keep = "10m""#,
        default: "the longest time in `abort_if`",
        text: "How long the old instances stay once a `\"bluegreen\"` release has all requests, so that `atoll \
            release abort` is instant",
    }
    "open_pages" {
        example: r#"open_pages = "1h""#,
        default: "none",
        text: "How long the previous revision [keeps serving the assets of open \
            pages](../guides/apps/releases.md#version-skew-protection)",
    }
};
