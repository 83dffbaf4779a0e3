// Generated from /v1/openapi.json by `UPDATE_GENERATED=1 cargo test -p atoll-control generated`. Don't edit.

export type AbortRule = string;

/** The answer to an accepted deploy. */
export type Accepted = {
  /** What a rollback changes. */
  changes?: PlannedChange[];
  /** The deploy's id. */
  deploy: string;
  /** Host names of the public services. */
  domains: string[];
  /** The unfinished deploy that this one replaces. */
  replaces?: string | null;
  /** The backups that a preview gets before anything starts. */
  restores?: BackupView[];
  /** The revision that each service will run. */
  revisions: Record<string, string>;
  /** The services that start before the release commands, because these need them. */
  starts_first?: string[];
  /** Services that stay as they are: same revision, same instances. */
  unchanged: string[];
  /** The version of the desired state that contains the deploy. */
  version: number;
  /** The release commands that must succeed first: services and their jobs. */
  waits_for?: Record<string, string>;
  /** What may not be as the caller expects. */
  warnings?: string[];
};

/** A purge that was accepted. */
export type AcceptedPurge = {
  /** The purge's sequence number within the app. */
  seq: number;
};

/** From where requests may come (`[[host.access]]`). */
export type AccessRule = {
  /** A client needs one of these tags; empty: none. */
  allow?: ClientTag[];
  /** A client with one of these tags is refused, whatever `allow` says. */
  deny?: ClientTag[];
  /** The requests to which the rule applies. */
  match?: RouteMatch;
};

/** How a CA validates a domain (RFC 8555, RFC 8737). */
export type AcmeChallenge = "http-01" | "tls-alpn-01" | "dns-01";

/** What is to happen with a release. */
export type Action = "pause" | "resume" | "promote" | "abort";

/** The adaptive defense. */
export type Adaptive = {
  /** Whether browsers get a proof-of-work page in place of a refusal. */
  challenge?: boolean;
  /** Only counts what would be shed. */
  dry_run?: boolean;
  /** A flood has this many times the usual peak rate. */
  factor?: number;
  /** A flood has at least this rate, at one edge. */
  floor?: Rate;
  /** How long an edge watches before it sheds anything, ms. */
  learn_ms?: number;
};

/** A change of a list, with at most 20,000 entries. Each is an address, a network, `country:DE` or `as:64496`. */
export type AddressChange = {
  /** Entries to add. Those that the list has get the new expiry. */
  add?: string[];
  /** How long they stay; null: until they are removed. */
  for_ms?: number | null;
  /** Entries to remove. */
  remove?: string[];
};

/** A list of addresses. */
export type AddressListView = {
  /** How many more or fewer it has by this change. */
  change?: number | null;
  /** How many entries it has. Expired ones may count for a while. */
  entries: number;
  name: string;
  /** Edges that ignore what was added, and why. */
  warning?: string | null;
};

/** An entry of a list. */
export type AddressView = {
  /** A network, `country:DE` or `as:64496`. */
  entry: string;
  /** When it expires, ms since 1970; null if it does not. */
  expires_ms?: number | null;
};

/** Calls or requests that would have been treated differently. */
export type AffectedTraffic = {
  /** `public` or `app/service`. */
  caller: string;
  /** Requests or connections. */
  count: number;
  /** `app/service` or `host:port`. */
  destination: string;
  /** The cause, as text for people. */
  detail: string;
  /** `refused`, `rerouted`, or `unknown` if that depends on something that is not counted. */
  effect: string;
  /** A method and a path template, or else a protocol. */
  request: string;
};

/** A problem that has lasted, with its worst severity so far. */
export type AlertView = Finding & {
  /** Whether there are receivers, and all of them have it. */
  delivered: boolean;
  /** When it was first seen, ms since 1970. */
  since_ms: number;
};

/** How a test message was delivered. */
export type AlertsTested = {
  receivers: ReceiverView[];
};

/** The alerts that fire, and where they go. */
export type AlertsView = {
  /** Worst first. */
  alerts: AlertView[];
  receivers: ReceiverView[];
};

/** Which instance gets the next request. */
export type Algorithm = "auto" | "round-robin" | "random" | "least-request" | "peak-ewma" | "ring-hash" | "maglev" | "source";

export type AllowFrom = string;

/** Permits callers. A service without rules is open to its own app; with rules, only to the callers that they list. */
export type AllowRule = {
  /** The permitted callers; an empty list permits nobody. */
  from: AllowFrom[];
  /** The permitted gRPC calls. */
  grpc?: GrpcPermit[];
  /** The permitted HTTP requests. If this and `grpc` are empty, everything is permitted. */
  http?: HttpPermit[];
};

/** An anycast address, as an edge announces it. */
export type AnycastView = {
  /** With the length of the announced prefix. */
  address: string;
  /** Why it is not announced by an ordinary route; null if it is. */
  reason?: string | null;
  /** `announced`; `backup`: by a route that routers take only if there is no other; or `withdrawn`. */
  state: string;
};

/** Lets in clients that send one of the keys of a secret. */
export type ApiKeyAuth = {
  /** The field with the key, in lower case. Default: `x-api-key`, or else a bearer token. */
  header?: string | null;
  /** Has them, one in each line. */
  secret: SecretName;
};

/** A token that was revoked. */
export type ApiTokenRevoked = {
  id: string;
  /** The people whose unused invitations it had created. These are withdrawn. */
  invitations: string[];
  /** The ids of the unused join tokens that it had created. These are withdrawn. */
  join_tokens: string[];
  name: string;
  revoked: boolean;
  /** The names of the API tokens that it had created. These stay valid. */
  tokens: string[];
};

/** A token, without its text. */
export type ApiTokenView = {
  /** The only apps that it may touch; empty: all of the organization. */
  apps: string[];
  /** The name of the token that created it; empty for the first one. */
  by: string;
  created_ms: number;
  expires_ms?: number | null;
  id: string;
  name: string;
  org: string;
  role: TokenRole;
  /** `valid` or `expired`. */
  state: string;
  /** When the token was last used, to the hour. */
  used_ms?: number | null;
};

/** A request for a new token. */
export type ApiTokenWish = {
  /** The only apps that the token may touch; all of the organization by default. */
  apps?: string[];
  /** The token's name, as it appears in logs; unique in the organization. Letters, digits, `.`, `_`, `-` and `@`. */
  name: string;
  /** The organization, if not the caller's own; only an operator can name another. */
  org?: string | null;
  /** What the token may do; `operator` only in the organization `default`. */
  role: TokenRole;
  /** How long the token is valid, ms. Without it, the token is valid until it is revoked. */
  ttl_ms?: number | null;
};

/** An app with its specification, in the form that a deploy accepts. */
export type AppDetail = AppView & {
  /** The settings of its domains. */
  hosts: HostSpec[];
  /** The desired revision of each service; null if the service should not run. */
  spec: Record<string, Record<string, unknown>>;
};

export type AppName = string;

/** What a TCP service speaks. Its sidecar counts the commands. */
export type AppProtocol = "redis" | "postgres";

/** An app in the form that the API accepts. */
export type AppSpec = {
  /** The app's name. */
  app: AppName;
  /** Secrets that are generated for the app when a variable first uses them. */
  generated_secrets?: Record<string, GeneratedSecret>;
  /** The settings of the app's domains. Their order decides which cache rule matches first. */
  hosts?: HostSpec[];
  /** The app's services. */
  services: Record<string, ServiceSpec>;
};

/** The current state of an app. */
export type AppStatus = {
  app: string;
  /** The services whose instances may be members of a cluster. */
  clustered_services?: string[];
  /** The latest failure of the app's own collector, for a minute and a half. */
  collector_error?: CollectorFailure | null;
  created_ms: number;
  /** The running or last deploy. */
  deploy?: DeployStatus | null;
  /** Every live edge. */
  edges: EdgeView[];
  id: string;
  instances: InstanceView[];
  /** Whether the app has volumes, and the platform has no bucket for their backups. */
  lacks_bucket?: boolean;
  /** The reasons why instances can't start with their volumes, each after its service's name. */
  missing_volumes?: string[];
  /** Describes each group of instances with volumes that has a member that is down, and no majority while another one is replaced. */
  quorum_warnings?: string[];
  /** How a restart could lose writes, by the name of the service. */
  restart_warnings?: Record<string, string[]>;
  services: ServiceView[];
  /** Whether an operator has suspended its organization. */
  suspended?: boolean;
  /** URLs of its public services. */
  urls: string[];
};

/** An entry in the list of apps. */
export type AppSummary = AppView & {
  /** The running or last deploy. */
  last_deploy?: DeploySummary | null;
};

/** An app, as lists show it. */
export type AppView = {
  app: string;
  created_ms: number;
  /** The id of the running or last deploy. */
  deploy: string;
  /** When it is removed, ms since 1970; null unless it is a preview. */
  expires_ms?: number | null;
  id: string;
  org: string;
  services: string[];
};

/** A change, and who made it. */
export type AuditEntry = {
  /** The app that was changed, if any. */
  app?: string | null;
  /** When the change was made, ms since 1970. */
  at_ms?: number;
  /** The name of the person, token or node that made the change. */
  by?: string;
  /** The organization of the token or node. */
  by_org?: string;
  /** What changed, if that was easy to determine. */
  detail?: string;
  /** The member's id, if a person who had signed in made it. */
  member?: string | null;
  /** The request's method; for nodes, the name of the call; for people also `sign-in`, `sign-out` or `role`. */
  method?: string;
  /** The values of the path's parameters, or the name of the created object. */
  object?: string;
  /** The organization whose log this is. */
  org?: string;
  /** The request's path, with parameters in braces. */
  path?: string;
  /** The request's id. */
  request_id?: string;
  /** `read`, `deploy`, `admin` or `operator`; `node` for nodes. */
  role?: string;
  /** Counts up from 1 in each organization. */
  seq?: number;
  /** The status of the answer. */
  status?: number;
  /** The token's id. */
  token?: string;
};

/** The ways in for some requests. A client needs one of them. */
export type AuthRule = {
  /** A key in a header field. */
  api_key?: ApiKeyAuth | null;
  /** A name and a password (RFC 7617). */
  basic?: BasicAuth | null;
  /** Patterns for the subjects of client certificates; empty: no certificate lets anybody in. */
  client_cert?: string[];
  /** A service of the app decides. */
  forward?: ForwardAuth | null;
  /** A signed token (RFC 7519). */
  jwt?: JwtAuth | null;
  /** The requests to which the rule applies. */
  match?: RouteMatch;
  /** A sign-in with OpenID Connect. */
  oidc?: OidcAuth | null;
  /** Lets everybody in: an exception from the rules after it. */
  open?: boolean;
};

/** Where a browser signs in. */
export type AuthorizationPage = {
  url: string;
};

/** The start of a sign-in with a browser on the CLI's machine. */
export type AuthorizationRequest = {
  /** The PKCE challenge, by the method `S256`. */
  code_challenge: string;
  /** The browser comes back to `http://127.0.0.1:PORT/callback`. */
  port: number;
  /** The browser brings it back. */
  state: string;
};

/** Volumes that are being backed up, or whose backups are being verified. */
export type BackupAsked = {
  asked_ms: number;
  /** The ids of the volumes. `GET /v1/volumes` says when a backup from after `asked_ms` is there. */
  volumes: string[];
};

/** When backups are made, and how many are kept. Without any setting: daily, if the platform has a place for them. */
export type BackupSpec = {
  /** A folder, as `VOLUME/PATH`, whose files are moved to the backup storage continuously, such as a database's log. */
  archive?: string | null;
  /** A command that runs beside the instance before each backup, such as one that writes a database's dump into the volume. */
  before?: string[];
  /** Files and folders that are left out, each as `VOLUME/PATH`, such as the files of a database that `before` copies. */
  exclude?: string[];
  /** How many are kept. Default: 7. */
  keep?: number | null;
  /** How long the service may be paused for a snapshot of its files in use. Default: 2 s. */
  max_pause_ms?: number | null;
  /** Whether there are none. */
  off?: boolean;
  /** When they are made. Default: a day after the previous one. */
  schedule?: Schedule | null;
};

/** A backup of the volumes of one instance. */
export type BackupView = {
  /** What this backup has added to those before it. */
  added_bytes: number;
  app: string;
  bytes: number;
  created_ms: number;
  files: number;
  /** Its id; the first eight characters are enough to restore it. */
  id: string;
  region: string;
  service: string;
  /** Whether the last verification has read it back, and found it whole. */
  verified: boolean;
  /** The names of the volumes. */
  volumes: string[];
  /** The id of the volumes. */
  volumes_id: string;
  /** Why its files may be inconsistent; empty if nothing was noticed. */
  warning?: string;
};

/** Backups that are being removed. */
export type BackupsRemoved = {
  /** Whether they stay until the volumes that were restored from them have a backup of their own. */
  deferred?: boolean;
  removed: number;
  volumes_id: string;
};

/** How the requests to a service divide among its instances, and when an instance gets none. */
export type BalanceSpec = {
  /** Which instance gets the next request. */
  algorithm?: Algorithm;
  /** How much the service gets at a time. */
  breaker?: BreakerSpec;
  /** When an instance gets no requests for a while because of its responses. */
  outlier?: OutlierSpec;
  /** Time in which the share of a new instance grows to that of the others, ms. */
  slow_start_ms?: number;
};

/** Names and passwords. */
export type BasicAuth = {
  /** Browsers keep one password for each realm. Default: the app's name. */
  realm?: string | null;
  /** Has them, in the format of `htpasswd -B`. */
  secret: SecretName;
};

/** A batch of files that was uploaded. */
export type BatchView = {
  /** The number of files that control did not have. */
  files: number;
  /** Their size together, in bytes. */
  size: number;
};

/** How much a service gets at a time from one gateway or from one calling instance. What is more fails at once. */
export type BreakerSpec = {
  /** Byte streams: TCP connections, and WebSockets and other upgraded connections. */
  connections?: number | null;
  /** Requests that wait because all instances have their most. */
  pending?: number | null;
  /** Requests, with those that wait. */
  requests?: number | null;
};

/** How a source is built. A host refuses fields that it does not know. */
export type BuildRecipe = {
  /** Variables of the build. */
  args?: Record<string, string>;
  /** The shell command that builds the app. */
  command?: string | null;
  /** The shell command that installs dependencies. */
  install?: string | null;
  /** What `install` sees of the source. Empty: all. */
  install_files?: string[];
  /** Whether the source bundle's `Dockerfile` is built. Otherwise the commands run in the sandbox. */
  makes_image?: boolean;
  /** Packages of conda-forge that the app needs, as `name` or `name=version`. */
  packages?: string[];
  /** Folders that come first in `PATH`. */
  path?: string[];
  /** The range of versions that it needs of each runtime. */
  runtime?: Record<string, string>;
  /** Variables of the build, each with the name of its secret. */
  secrets?: Record<string, string>;
  /** For a static site, the only folder that is kept of the result. */
  site?: string | null;
  /** The Dockerfile's stage to build. Default: the last one. */
  target?: string | null;
};

/** What to build. */
export type BuildRequest = {
  /** Only look for an earlier build. The source need not be uploaded. */
  dry_run?: boolean;
  /** Build again, without the results, installed dependencies and layers of earlier builds. */
  rebuild?: boolean;
  recipe: BuildRecipe;
  /** The regions where it may run; any by default. */
  regions?: string[];
  /** The service that it is for, as `/v1/jobs` shows it. */
  service: string;
  /** A bundle with the context in the folder `source`, and for an image the file `Dockerfile` beside it. */
  source: Bundle;
};

/** What a build has made. */
export type BuildResult = {
  /** The files, or the image as an OCI layout. */
  bundle: Bundle;
  /** The image's `HEALTHCHECK`. */
  healthcheck?: Check | null;
};

/** The build of a source and a recipe. */
export type BuildView = {
  /** The id of the job that builds it, or has built it. Null if none was started. */
  job?: string | null;
  /** Null until the job is done. */
  result?: BuildResult | null;
  /** Why no host can run it; empty if one can. */
  unsupported: string;
  /** The secrets that a preview's build shares with the real app. */
  warnings?: string[];
};

/** Marks a bundle as the result of a build in the sandbox. Hosts adapt it to the folder into which they unpack it. */
export type BuiltFiles = {
  /** Folders of the bundle that come first in `PATH`. */
  path?: string[];
};

/** The files of an instance's working directory: an archive that is identified by its content. */
export type Bundle = {
  /** SHA-256 of the bundle's list of contents, in hex. */
  digest: string;
  /** The size of all files together, in bytes. */
  size: number;
};

/** The contents of a bundle. */
export type BundleRequest = {
  /** Files `{kind: "file", path, executable, size, sha256}`, links `{kind: "link", path, target}` and folders without content `{kind: "folder", path}`; at most 250,000, and 4 GiB together. */
  entries: (Record<string, unknown>)[];
};

/** A bundle, and the files that are missing. */
export type BundleView = {
  /** The bundle's name: what a service's `bundle.digest` says. */
  digest: string;
  /** SHA-256 of the files to upload with `PUT /v1/blobs/{sha256}` before this request is repeated. */
  missing: string[];
  /** The size of all files together, in bytes: what `bundle.size` says. */
  size: number;
  /** Whether `POST /v1/blobs` takes many of them at once. Earlier versions lack it. */
  takes_batches: boolean;
};

/** The roots that clients of the API should trust. */
export type CaRoots = {
  roots_pem: string;
};

/** The mesh CA. Fingerprints are SHA-256 in hex, times are ms since 1970. */
export type CaView = {
  intermediate_fingerprint: string;
  intermediate_not_after_ms: number;
  /** What the control node that leads has issued, by kind. */
  issued: Record<string, number>;
  /** The control node that leads. */
  leader: string;
  node_lifetime_s: number;
  nodes: NodeCertificates[];
  /** The root that is trusted and does not issue; null unless the root is being rotated. */
  other_root_fingerprint?: string | null;
  other_root_not_after_ms?: number | null;
  /** `idle`: there is one root; `trusting`: there are two, and the old one issues; `issuing`: the new one does. */
  phase: string;
  phase_since_ms: number;
  revoked: RevokedView[];
  /** The root that issues. */
  root_fingerprint: string;
  root_not_after_ms: number;
  /** All trusted roots. */
  roots_pem: string;
  trust_domain: string;
  workload_lifetime_s: number;
};

/** What the edges would do with a request. */
export type CacheExplanation = {
  /** The app that the address belongs to. */
  app: string;
  /** Every live edge. */
  edges: EdgeCacheExplanation[];
};

/** How edges cache responses for some paths. */
export type CacheRule = {
  /** The freshness that clients are told, in seconds. Default: as the response says. */
  browser_ttl_s?: number | null;
  /** Requests that match this condition neither read nor write the cache. */
  bypass?: Condition | null;
  /** Whether responses may be stored and sent compressed. */
  compress?: boolean;
  /** Also caches responses that forbid it, and removes their `Set-Cookie`. Needs `ttl_s`. */
  force?: boolean;
  /** Whether responses without caching instructions are stored, with a lifetime from `Last-Modified`. Default: not with `manifest = 2`. */
  heuristic?: boolean | null;
  /** Turns the cache off. */
  off?: boolean;
  /** The paths to which the rule applies. */
  path: PathPattern;
  /** The query parameters in the cache key. */
  query?: QueryKey;
  /** Whether clients see that field. */
  show_tags?: boolean;
  /** Whether the order of query parameters is ignored. */
  sort_query?: boolean;
  /** How long a stale response may be served if the instance fails, in seconds. Default: as the response says. */
  stale_if_error_s?: number | null;
  /** How long a stale response may be served while it is revalidated, in seconds. Default: as the response says. */
  stale_while_revalidate_s?: number | null;
  /** The header field with a response's tags, in lower case. Default: the common ones. */
  tags?: string | null;
  /** Which other edges are asked before the region. */
  tier?: Tier;
  /** How long a response is fresh, in seconds. Default: as the response says. */
  ttl_s?: number | null;
};

/** What the edges' caches did with the organization's requests since each edge started. */
export type CacheStatsView = {
  /** Every live edge. */
  edges: EdgeCacheStats[];
  total: CacheTotal;
};

/** The sum over the edges that answered. */
export type CacheTotal = {
  /** The share of hits among all requests; null if there were none. */
  hit_ratio?: number | null;
  /** Request counts by cache result: `hit`, `miss`, … */
  requests: Record<string, number>;
};

export type CallTarget = string;

/** The deploy that was cancelled. */
export type Cancelled = {
  deploy: string;
};

/** The resources of a host. */
export type CapacityView = {
  /** The amounts that it has for apps. */
  allocatable: ResourceAmounts;
  /** The same for its disk. */
  disk_used_percent: number;
  /** The use of the whole machine's memory, to within 3 points. */
  memory_used_percent: number;
  /** The sums of its instances' `resources`, and of the sizes of their volumes. */
  reserved: ResourceAmounts;
};

/** A catalog, and how to sign in there. */
export type Catalog = CatalogQuery & {
  /** The secret with the CA (PEM) of the server's certificate. Default: one that the gateways trust. */
  ca?: SecretName | null;
  /** The secret with the token, or for etcd the password. */
  secret?: SecretName | null;
  /** Its server, such as `https://10.0.0.1:6443`. Empty: the Kubernetes cluster in which the gateway runs. */
  url?: string;
};

/** What a catalog lists. */
export type CatalogQuery = {
  kind: "kubernetes";
  /** Where the slices are. */
  namespace: string;
  /** The port's name or number. Empty: the only one. */
  port?: string;
  /** The labels of the slices, such as `kubernetes.io/service-name=db`. */
  selector: string;
} | {
  kind: "consul";
  /** The service's name. */
  service: string;
  /** A tag that they must have. Empty: any. */
  tag?: string;
} | {
  kind: "etcd";
  /** The prefix. */
  prefix: string;
  /** The user. Empty: nobody signs in. */
  user?: string;
};

/** Whose certificates were revoked. */
export type CertificatesRevoked = {
  node?: string | null;
  services: string[];
};

/** A health check. */
export type Check = CheckKind & {
  /** Consecutive failures until the check fails. */
  down: number;
  /** Time between two checks, ms. */
  every_ms: number;
  /** Time after the start in which failures don't count, ms. */
  grace_ms: number;
  /** The named port that it asks. Default: the main port. */
  port?: PortName | null;
  /** Maximum wait for a result, ms. */
  timeout_ms: number;
  /** Consecutive successes until the check passes. */
  up: number;
};

/** The kind of a health check. */
export type CheckKind = HttpCheck & {
  kind: "http";
} | {
  kind: "grpc";
  /** The service that is asked about; empty: the whole server. */
  service?: string;
} | {
  kind: "tcp";
} | {
  kind: "exec";
  /** Program and arguments, as in `run`. */
  run: string[];
};

/** Which client certificates are accepted. */
export type ClientAuth = {
  /** Certificates of the CAs that may have issued them, as PEM. In a manifest, this may be the path of a file instead. */
  ca: string;
  /** Whether a client may connect without one. */
  mode?: ClientAuthMode;
};

/** Whether a client needs a certificate. */
export type ClientAuthMode = "required" | "optional";

export type ClientTag = string;

/** Why telemetry has not arrived. */
export type CollectorFailure = {
  at_ms: number;
  endpoint: string;
  error: string;
};

/** A command of a database, in all regions, over the last ten seconds. */
export type CommandTop = {
  app: string;
  command: string;
  /** Errors of clients and of the server. */
  errors_per_s: number;
  p50_ms?: number | null;
  p99_ms?: number | null;
  requests_per_s: number;
  service: string;
};

/** How many requests an instance gets at a time. */
export type Concurrency = {
  /** Whether the sidecar finds a further limit from the instance's latency. */
  auto?: boolean;
  /** The number that an instance never exceeds. */
  hard?: number | null;
  /** Maximum number of requests that wait for an instance at its hard limit. */
  queue_max?: number;
  /** Maximum time that a request waits, ms. */
  queue_wait_ms?: number;
  /** The number that an instance should carry. Above it, requests go to other instances and regions if they can. */
  soft?: number | null;
};

export type Condition = string;

/** A confirmation of all changes so far. */
export type Confirmation = {
  confirmed_ms: number;
};

/** The connections of a service to one destination, as its sidecars see them. */
export type ConnectionEdge = {
  /** Connections or UDP flows that are open now. */
  active: number;
  /** `app/service`. */
  caller: string;
  /** `app/service`; `host:port`; a name whose lookup was refused; or `(other)` for those without an entry. */
  destination: string;
  /** Whether the destination is outside the platform. */
  external: boolean;
  /** Attempts that failed for another reason. */
  failed: number;
  opened: number;
  /** `tcp`, `udp`, `http` (counts requests) or `dns` (counts lookups). */
  protocol: string;
  received_bytes: number;
  /** Attempts that `egress`, `[[allow]]` or the operator did not allow. */
  refused: number;
  /** Payload from the caller, also on connections that are still open. */
  sent_bytes: number;
};

/** The settings of a container. What is not set comes from its image. */
export type ContainerSpec = {
  /** Replaces the image's `CMD`. Variables are expanded as in `run`. */
  args?: string[] | null;
  /** How much it may write outside its volumes, in bytes. Default: 8 GiB. */
  disk_bytes?: number | null;
  /** Replaces the image's `ENTRYPOINT`, and drops its `CMD`. Variables are expanded as in `run`. */
  entrypoint?: string[] | null;
  /** The `HEALTHCHECK` of an image that the deploy has built: podman drops it from an OCI layout. */
  healthcheck?: Check | null;
  /** Whether process 1 is an init. Default: true, unless it is read-only or the image brings its own. */
  init?: boolean | null;
  /** Files of its bundle that it can read. */
  mounts?: FileMount[];
  /** Whether it has a read-only root and no capabilities. A deploy sets it to false if it is missing; revisions that were stored without it are read-only. */
  read_only?: boolean | null;
  /** The size of `/dev/shm`, in bytes. Default: its memory limit, or 1 GiB. */
  shm_bytes?: number | null;
  /** Replaces the image's `STOPSIGNAL`. */
  stop_signal?: string | null;
  /** Folders that are in memory and start empty. Each is as large as its memory limit, or 1 GiB. */
  tmpfs?: string[];
  /** Replaces the image's `USER`: `NAME`, `UID` or `UID:GID`. */
  user?: string | null;
  /** Replaces the image's `WORKDIR`. */
  working_dir?: string | null;
};

/** A file that was uploaded. */
export type ContentView = {
  sha256: string;
  size: number;
};

/** The backups of control in the bucket. Times are ms since 1970. */
export type ControlBackupsView = {
  /** The time of the newest backup. */
  backup_ms?: number | null;
  /** Why the last backup or the last verification failed; empty if neither did. */
  failure: string;
  /** The URL below which all backups are; `null` without a bucket. */
  location?: string | null;
  /** When the last attempt was begun. */
  tried_ms?: number | null;
  /** The time of the newest one that was read back. */
  verified_ms?: number | null;
};

/** A node's role control. */
export type ControlView = {
  /** Where it serves this API; empty if it has not said. */
  api_address: string;
  /** Its part in the etcd that control nodes run: `voter`, `learner` or `waiting`; null if they run none. */
  etcd?: string | null;
  /** Why its member of that etcd does not work; null if it does. */
  etcd_problem?: string | null;
  /** Whether it is the leader, to which the others pass requests. */
  leads: boolean;
};

/** Which pages of other origins may use the responses (CORS). */
export type Cors = {
  /** Whether the browser may send cookies. */
  credentials?: boolean;
  /** Header fields of the response that pages may read. */
  expose?: string[];
  /** Header fields that pages may send; empty: what the page asks for. */
  headers?: string[];
  /** How long browsers remember the answer, in seconds. */
  max_age_s?: number | null;
  /** Methods besides those that need no permission; empty: what the page asks for. */
  methods?: string[];
  /** Origins such as `https://app.example.com`; `https://*.example.com` for one label more, `*` for all. */
  origins: string[];
};

/** Instance counts of one service in one region, for the revision that is being deployed. */
export type Counts = {
  /** Healthy instances. */
  healthy: number;
  /** Instances of older revisions that still take requests. */
  old: number;
  /** Instances placed on a host. */
  placed: number;
  /** Instances whose process has been started. */
  starting: number;
  /** An instance that is not healthy yet, and why. */
  waits_for?: Waiting | null;
  /** Instances that should run. */
  wanted: number;
  /** Whether the instances are healthy, but the first one must still prove that it stays so. */
  watched: boolean;
};

/** A program that keeps exiting. */
export type CrashView = {
  /** When it exited last, ms since 1970. */
  at_ms: number;
  /** How it exited last: `exit 3` or `signal 9`. */
  ended: string;
  /** How many times it was restarted. */
  restarts: number;
};

/** The commit that was deployed, as the client describes it. */
export type DeploySource = {
  author: string;
  /** Its hash, followed by `-dirty` if tracked files had other changes. */
  commit: string;
  /** The first line of its message. */
  message: string;
};

/** The status of a deploy. */
export type DeployStatus = {
  /** The app that it changes. */
  app: string;
  /** The person or token that asked for it. */
  by: string;
  /** Why the deploy failed. */
  cause?: Record<string, unknown> | null;
  /** Whether the deploy removes the app. */
  delete: boolean;
  /** Whether each live edge serves the deploy, but for those that `advertise` leaves out. */
  edges: Record<string, EdgeStatus>;
  /** When it ended, ms since 1970; null while it runs. */
  ended_ms?: number | null;
  /** The deploy's id. */
  id: string;
  /** Instance counts by region and service. */
  regions: Record<string, Record<string, Counts>>;
  /** The new revision of each service; null if the service is removed. */
  services: Record<string, string | null>;
  source?: DeploySource | null;
  /** When it was accepted, ms since 1970. */
  started_ms: number;
  /** `running`, `serving`, `done`, `rolled-back` or `failed`. */
  state: string;
  /** URLs of the public services. */
  urls: string[];
  /** The version of the desired state that edges must have before the deploy is done. */
  version: number;
  /** The warnings that came up while it ran. */
  warnings?: string[];
};

/** The outcome of a deploy, without its progress. */
export type DeploySummary = {
  /** Whether the deploy removes the app. */
  delete: boolean;
  /** Null while it runs. */
  ended_ms?: number | null;
  started_ms: number;
  /** `running`, `serving`, `done`, `rolled-back` or `failed`. */
  state: string;
};

/** The start of a sign-in with a browser on another machine (RFC 8628). */
export type DeviceCode = {
  /** The proof, once the person has confirmed. */
  device_code: string;
  expires_in_s: number;
  /** The pause between two attempts to begin the session. */
  interval_s: number;
  url: string;
  /** What the person enters or confirms at the page. */
  user_code: string;
};

/** Where the problem is, by the latest requests of the last five minutes. */
export type Diagnosis = {
  /** Failed and slow requests, newest first. */
  examples: RecentRequest[];
  failures: number;
  hops: HopView[];
  /** Edges that did not answer. */
  missing: string[];
  /** How many were looked at. */
  requests: number;
  slow: number;
  verdict: Verdict;
};

/** A response that the edge makes. */
export type DirectResponse = {
  /** The content. */
  body?: string;
  /** The media type. Default: HTML if the content begins with `<`, or else plain text. */
  content_type?: string | null;
  /** The status. */
  status: number;
};

/** An accusation that nobody confirms. */
export type DisputeView = {
  accused: string;
  accuser: string;
};

/** The records of one name and type. */
export type DnsRecordSet = {
  /** The name below the domain; `@` for the domain itself. */
  name: string;
  /** How long resolvers may keep them, s. */
  ttl_s: number;
  /** The type, such as `MX`. */
  type: string;
  /** The values, as in a zone file. */
  values: string[];
};

/** What a domain's DNS says. */
export type DomainCheck = {
  /** Where it leads. */
  addresses: string[];
  /** The names that it is an alias of. */
  aliases: string[];
  /** How a CA could validate it now: `http-01`, `tls-alpn-01`, `dns-01`. */
  challenges: string[];
  domain: string;
  /** Whether clients are led to the platform's edges. */
  leads_here: boolean;
  /** The one thing to change first; null if nothing is wrong. */
  problem?: string | null;
  /** Whether its DNS names the caller's organization. */
  proven: boolean;
  /** The DNS records to set. */
  records: RecordView[];
};

/** A domain, with the status of each edge. */
export type DomainDetail = DomainView & {
  /** Whether each live edge serves the domain. */
  edges: Record<string, EdgeStatus>;
};

/** A domain that was added. */
export type DomainTaken = DomainView & {
  /** The DNS records to set. */
  records: RecordView[];
  /** Whether the domain existed already and only got a new certificate. */
  replaced: boolean;
  /** The name to which the domain's CNAME record should point. */
  target?: string | null;
  /** The version of the desired state with which edges serve the domain. */
  version: number;
};

/** A public domain. */
export type DomainView = {
  app: string;
  /** Why the last attempt to get a certificate failed. */
  certificate_error?: string | null;
  certificate_fingerprint: string;
  /** The directory of the ACME CA that issued it. */
  certificate_issuer?: string | null;
  /** When the platform asks for the next certificate. */
  certificate_next_ms?: number | null;
  certificate_not_after_ms: number;
  /** `pending` (none yet), `valid`, `expiring` (soon, without a renewal) or `expired`. */
  certificate_state: string;
  domain: string;
  /** Live edges that do not know its current service and certificate yet. */
  edges_behind: string[];
  /** Whether the platform gets its certificates and renews them. */
  managed: boolean;
  /** Whether it is a custom domain. */
  own: boolean;
  /** Whether DNS has shown that it is the organization's, or an operator has said so. */
  proven: boolean;
  /** Whether its service exists and is public, and every live edge knows that. */
  served: boolean;
  service: string;
  /** Certificates that replace the usual one at some sites, by site. */
  sites: Record<string, SiteCertificate>;
  url: string;
};

/** A custom domain. Without a certificate, the platform gets one. */
export type DomainWish = {
  /** The app that serves it. */
  app: string;
  /** The certificate chain in PEM: the domain's own certificate first, then its issuers. */
  certificate_pem?: string | null;
  /** How the CA is to validate the domain: `http-01`, `tls-alpn-01` or `dns-01`; as its DNS allows by default. */
  challenge?: string | null;
  /** The private key in PEM, without a passphrase. */
  key_pem?: string | null;
  /** The public service that serves it; the app's main one by default. */
  service?: string | null;
};

/** The answer to a request to drain, or to end a drain. */
export type DrainAnswer = {
  drained: boolean;
  kind: string;
  name: string;
  /** The region whose own drain keeps the node drained. */
  with_region?: string | null;
};

/** A node or region that an operator has drained. */
export type DrainView = {
  by: string;
  /** `node` or `region`. */
  kind: string;
  name: string;
  nodes: DrainedNode[];
  since_ms: number;
};

/** The operator's drain of a node. */
export type DrainedBy = {
  by: string;
  since_ms: number;
  /** Whether its whole region is drained. */
  with_region: boolean;
};

/** A drained node. */
export type DrainedNode = {
  alive: boolean;
  /** Whether the node itself reports that it takes nothing new. */
  heard: boolean;
  /** Whether it is the last gateway of a region whose hosts go on running instances. */
  last_gateway?: boolean;
  /** Instances that are still moving to other hosts or finishing their open requests. */
  moving: number;
  name: string;
  region: string;
  roles: string[];
  /** Whether the node can be stopped: others serve what it served, except for what stays. */
  safe: boolean;
  /** Instances that can't move, because they have volumes or their region has no other host. */
  stay: Staying[];
  /** The edge's addresses if control does not manage the zone's DNS records, which then still lead to them. */
  unmanaged_addresses: string[];
  /** The latest move of each set of volumes, if that began on this node. */
  volume_moves: VolumeMoveView[];
};

/** What one edge would do. */
export type EdgeCacheExplanation = {
  edge: string;
  /** `would` (`hit`, `validate`, `miss`, `pass`, `bypass`, `refuse` or `unknown`) and `why`; where known also `cache_status`, the answer's `status`, `key`, and what is `stored`. */
  explanation?: Record<string, unknown> | null;
  site: string;
  /** Why the explanation is missing. */
  why_not?: string | null;
};

/** The statistics of one edge. */
export type EdgeCacheStats = {
  edge: string;
  site: string;
  /** `apps`, each with `app` and `requests` (counts by cache result); what is stored for the `organization`, as `entries` and `bytes`. Operators also get `entries`, `bytes` and `bytes_max` of the whole edge. */
  stats?: Record<string, unknown> | null;
  /** Why the statistics are missing. */
  why_not?: string | null;
};

/** What one edge would do. */
export type EdgeExplanation = {
  edge: string;
  /** `answer`: `forwarded` to the region in `chosen`, `redirected`, `responded`, or a reason code; the `route` that takes the request, and in `routes` why the ones before don't; the `regions`, each with a verdict. */
  explanation?: Record<string, unknown> | null;
  site: string;
  /** Why the explanation is missing. */
  why_not?: string | null;
};

/** What an app's protections have refused at one edge. */
export type EdgeProtectionView = {
  edge: string;
  /** `rules`, each with what it has `refused` or only `noted` since the edge started; the `recent` of these requests; the state of the `adaptive` defense. */
  protection?: Record<string, unknown> | null;
  site: string;
  /** Why that is missing. */
  why_not?: string | null;
};

/** The progress of one edge. */
export type EdgePurge = {
  /** Whether the edge no longer serves what the purge names. */
  applied: boolean;
  edge: string;
  /** How long control waited for it, ms. */
  waited_ms: number;
  /** Why the purge is not confirmed; null once it is applied. */
  why_not?: string | null;
};

/** Whether an edge serves a deploy. */
export type EdgeStatus = {
  /** Why it does not serve them yet; empty if it does. */
  detail: string;
  /** True once the edge serves every domain of the app. */
  serves: boolean;
};

/** An edge. */
export type EdgeView = {
  http_address: string;
  https_address: string;
  node: string;
  site: string;
};

/** A field with a secret that the sidecar adds to egress requests, so that the program never has it. */
export type EgressField = {
  /** Whether the value is a bearer token (RFC 6750). */
  bearer?: boolean;
  /** The field's name in lower case, such as `authorization`. */
  field: string;
  /** The secret with its value. */
  secret: SecretName;
  /** The hosts that get it: one of the service's egress rules, with `https://`. */
  to: EgressRule;
};

export type EgressRule = string;

/** Of a source: `failed`, `pending` (it has not answered yet), `unknown` (no gateway reports it), `empty`, `warning` (an entry is left out, or a setting is in doubt). Of an address: `refused` (the gateways may not connect there), `unhealthy`, `stale` (in use although its source fails), `healthy`. */
export type EndpointState = "failed" | "pending" | "unknown" | "empty" | "warning" | "refused" | "unhealthy" | "stale" | "healthy";

/** How all endpoints of a service are reached over TLS. */
export type EndpointTls = {
  /** The protocol that is agreed on (ALPN). Empty: that of HTTP, and none over `tcp`. */
  alpn?: string;
  /** The secret with the CA (PEM) of their certificates. Default: one that the gateways trust. */
  ca?: SecretName | null;
  /** The secret with the certificate (PEM) that the gateways show. */
  cert?: SecretName | null;
  /** The secret with its key. Default: it stands beside the certificate. */
  key?: SecretName | null;
  /** The name that is asked for (SNI), and that their certificates must have. Empty: the endpoint's own. */
  name?: string;
};

/** The requests with one method and one path template. */
export type EndpointView = {
  /** Each `public` or `app/service`. */
  callers: string[];
  /** Responses with a status from 400 to 499. */
  client_errors: number;
  /** Responses with a status of 500 or above. */
  failures: number;
  /** The distribution of that time, without empty buckets. */
  latency: LatencyBucket[];
  /** `CONNECT` for connections to a service without HTTP; `_OTHER` for unknown methods. */
  method: string;
  /** The median time to the response's head. */
  p50_ms?: number | null;
  p90_ms?: number | null;
  p99_ms?: number | null;
  /** Such as `/users/{id}`; `(other)` for paths that the app has never accepted. */
  path: string;
  requests: number;
  /** The mean over the hours since the endpoint's first request. */
  requests_per_s: number;
  service: string;
  /** How this hour differs from the same hour of earlier days. */
  unusual: Unusual[];
};

export type Endpoints = {
  /** The busiest first. */
  endpoints: EndpointView[];
};

/** An entry of an app's timeline. */
export type EventView = {
  /** When it first happened, ms since 1970. */
  at_ms: number;
  /** The person or token that asked for it. */
  by?: string | null;
  /** How often it was seen. */
  count: number;
  deploy?: string | null;
  /** The instance or the job. */
  instance?: string | null;
  /** `deploy`, `rollback`, `restart`, `scale`, `delete`, `deploy-done`, `deploy-failed`, `release`, `crash`, `oom-kill`, `kill`, `health`, `failover`, `certificate`, `job`, `restore`, `move` or `control`. */
  kind: string;
  /** When it last happened. Repetitions within ten minutes are one event. */
  last_ms: number;
  /** `info`, `warning` or `error`. */
  level: string;
  /** What happened, as text for people. */
  message: string;
  region?: string | null;
  service?: string | null;
  source?: DeploySource | null;
};

/** The result of an examination. */
export type Examination = {
  /** The problems, worst first; then one finding for each check that found none. */
  findings: Finding[];
  /** Control's version. */
  version: string;
};

/** The last exit of a process. */
export type ExitView = {
  at_ms: number;
  output_tail: string;
  signal: number;
  start_error: string;
  status: number;
};

/** An address of an external service, or a fault of a source of addresses, as the gateways of a region see it. */
export type ExternalEndpoint = {
  /** Null for a fault of the source, and for refused addresses that the manifest does not have itself. */
  address?: string | null;
  /** What is wrong. It may quote another server: show it as text. */
  detail: string;
  /** The endpoint, file or catalog, as the manifest names it. */
  endpoint: string;
  region: string;
  /** Since when the source has this fault, or the address is stale; ms since 1970. */
  since_ms?: number | null;
  state: EndpointState;
};

export type ExternalEndpointUrl = string;

/** `healthy`; `degraded` (an endpoint is healthy, but something is wrong); `down` (none is healthy); `empty` (service discovery works and lists none); `failed` (none is healthy, and service discovery fails); `pending` (gateways are still finding out); `unknown` (no gateway reports it). */
export type ExternalState = "healthy" | "degraded" | "down" | "empty" | "failed" | "pending" | "unknown";

/** A record that a node can't apply. */
export type FailureView = {
  error: string;
  node: string;
  /** Its kind and key. */
  record: string;
};

/** A problem with a request. */
export type Fault = {
  /** The affected field, as a path into the request. */
  field: string;
  /** What is wrong, and how to fix it. */
  message: string;
};

/** The members of a problem document. */
export type Fields = {
  /** The stable code, for programs. */
  code: string;
  /** The deploy that prevents the change. */
  deploy?: string | null;
  /** What is wrong, and how to fix it. */
  detail: string;
  /** Every fault of the request. */
  errors?: Fault[];
  /** The minimum role for the operation. */
  needs?: TokenRole | null;
  /** The HTTP status. */
  status: number;
  /** A short title, the same for every error of this kind. */
  title: string;
  /** `urn:atoll:problem:<code>`. */
  type: string;
  /** The part of the request that is wrong. */
  where?: string | null;
};

/** A file or folder that a deploy uploads, and that is mounted read-only. */
export type FileMount = {
  /** Its absolute path in the container. */
  path: string;
  /** Its path below the manifest's folder, and below `mounts/` in the bundle. */
  source: string;
};

/** A Proxy-Wasm plugin that edges run for some requests. */
export type FilterRule = {
  /** A bundle whose only file is the module. The deploying client uploads it. */
  bundle?: Bundle | null;
  /** The plugin's configuration. */
  config?: string;
  /** Whether a message goes on unchanged if the filter fails. */
  fail_open?: boolean;
  /** The requests that it gets. */
  match?: RouteMatch;
  /** It gets the bodies of requests, which may have so many bytes. */
  request_body_bytes?: number | null;
  /** The same for responses. */
  response_body_bytes?: number | null;
  /** The media types of the responses whose bodies it gets; empty: all but streams. */
  response_types?: string[];
  /** The secrets that it can read, by the names that it knows them by. */
  secrets?: Record<string, SecretName>;
  /** The module's path, from the manifest's folder. */
  wasm: string;
};

/** The result of one check for one subject. */
export type Finding = {
  /** What to do, with commands in backticks; null if all is well. */
  advice?: string | null;
  /** A stable code, such as `disk`. Later versions add codes. */
  check: string;
  severity: Severity;
  /** The node, region, domain or service. */
  subject: string;
  summary: string;
};

/** What becomes of attacks. */
export type FirewallMode = "block" | "detect" | "off";

/** The firewall's settings for some requests. */
export type FirewallRule = {
  /** How much of a body is inspected. */
  body_bytes?: number;
  /** Rules that don't apply. */
  except?: RuleIds[];
  /** The requests to which the settings apply. */
  match?: RouteMatch;
  /** What becomes of attacks. */
  mode?: FirewallMode;
  /** The paranoia level of the Core Rule Set, 1 to 4. */
  paranoia?: number;
  /** The anomaly score from which a request is an attack. */
  threshold?: number;
  /** Whether a body that can't be inspected to its end counts as an attack. */
  whole_body?: boolean;
};

/** Public requests from the edges of a site to a region. */
export type Flow = Rates & {
  /** Null for those that the edges answered themselves. */
  region?: string | null;
  /** The region through which an edge of the site reaches `region`; null if the path is direct. */
  relay?: string | null;
  site: string;
};

/** A service that is asked about each request. */
export type ForwardAuth = {
  /** Fields of its response that the instance gets, in lower case. */
  headers?: string[];
  /** The path that is asked. Default: `/`. */
  path?: string | null;
  /** The service of this app that decides; it need not be public. */
  to: ServiceName;
};

/** The requests with an id. */
export type FoundRequests = {
  /** Edges that did not answer. */
  missing: string[];
  /** Newest first. There are several if a client has used its own id again. */
  requests: RecentRequest[];
};

/** A secret of the app that control generates, unless the app has it already. */
export type GeneratedSecret = {
  /** The number of random letters and digits, from 16 to 256. */
  length: number;
};

/** The state of gossip, as control sees it. */
export type GossipView = {
  /** Nodes that accuse a member which others reach. */
  disputes: DisputeView[];
  /** Records that a node can't apply, or has set aside. */
  failures: FailureView[];
  /** The sites whose edges or gateways try changes first at the moment. */
  first_sites: string[];
  /** Nodes that keep many records which have vanished, until that is confirmed. */
  held_removals: HeldRemovals[];
  staging: Staging;
};

/** Requests to a service, as its callers see them. */
export type GraphEdge = Rates & {
  app: string;
  /** `app/service`; null for public requests. */
  caller?: string | null;
  service: string;
};

export type GrpcPermit = string;

/** Changes of header fields. Names are in lower case. */
export type HeaderChanges = {
  /** Fields beside those of the same name. */
  add?: Record<string, Template>;
  /** Fields that are removed first. */
  remove?: string[];
  /** Fields that replace those of the same name. */
  set?: Record<string, Template>;
};

/** Removals that wait at a node. */
export type HeldRemovals = {
  count: number;
  node: string;
};

/** What happened in one step. */
export type HistoryPoint = {
  cache_hits: number;
  /** The average of all instances together; null if none was measured. */
  cpu_cores?: number | null;
  /** Responses with a status of 500 or above. */
  errors: number;
  /** The peak of all instances together; null if none was measured. */
  memory_bytes?: number | null;
  /** How much of the step was recorded. Divide counts by this for rates. */
  observed_ms: number;
  /** The time to the response's head; null without requests. */
  p50_ms?: number | null;
  p99_ms?: number | null;
  /** From clients and from other services. */
  requests: number;
};

/** The points of the whole selection, or of one of its services or regions. */
export type HistorySeries = {
  /** Null where nothing was recorded, as while control was down. */
  points: (HistoryPoint | null)[];
  region?: string | null;
  service?: string | null;
};

/** An app's metrics over time. */
export type HistoryView = {
  /** When the first point begins, ms since 1970. */
  from_ms: number;
  series: HistorySeries[];
  /** The time that each point covers. */
  step_ms: number;
};

/** The time that a request has spent at one place, without the places behind it. */
export type HopTime = {
  hop: Place;
  ms: number;
};

/** The requests at one place. */
export type HopView = {
  failures: number;
  hop: Place;
  /** The median of their time there, without the places behind it. */
  p50_ms?: number | null;
  p99_ms?: number | null;
  /** Slow requests that have spent most of their time there. */
  slow: number;
};

/** The abilities that a host has tried with its test image. */
export type HostAbilities = {
  /** Whether it runs containers. */
  containers?: boolean;
  /** Whether it builds Dockerfiles. */
  image_builds?: boolean;
  /** Whether it is still trying them. */
  probing?: boolean;
};

/** Settings for some of an app's domains. */
export type HostSpec = {
  /** The edges that serve the domains, by `region` and `site`. Default: all of them. */
  advertise?: Selector | null;
  /** Cache rules. The first rule whose path matches applies. */
  cache?: CacheRule[];
  /** The domains in their normal form. A leading `*.` stands for one label, and a port is the one in the request's `Host`. Empty: every domain of the app. */
  domains?: string[];
  /** Whether edges announce HTTP/3. They do unless this is `Some(false)`. */
  http3?: boolean | null;
  /** Whether plain HTTP is served as well, instead of being redirected. */
  plain_http?: boolean;
  /** Which requests edges keep away. */
  protection?: Protection;
  /** Routes. The first one that takes a request decides what becomes of it; without any, the domain's own service gets it. */
  routes?: RouteSpec[];
  /** How clients connect. */
  tls?: HostTls | null;
};

/** How clients connect to some domains. */
export type HostTls = {
  /** How the CA is to validate the domains. Default: as their DNS allows. */
  challenge?: AcmeChallenge | null;
  /** Asks clients for certificates. */
  client?: ClientAuth | null;
  /** The lowest version that is accepted. Default: 1.2. */
  min?: TlsVersion | null;
  /** Whether the domains also have an RSA certificate, for clients that know no ECDSA. */
  rsa?: boolean;
};

/** What a check asks for over HTTP, and what it expects. */
export type HttpCheck = {
  /** A text that the response's body must contain in its first 64 KiB; empty: any. */
  body?: string;
  /** Whether it speaks HTTP/2, with prior knowledge. */
  http2?: boolean;
  /** Path and query, starting with `/`. */
  path: string;
  /** The statuses that are good; empty: from 200 to 399. */
  status?: number[];
};

export type HttpPermit = string;

/** A provider's token, to exchange. */
export type IdToken = {
  /** The ID token (a JWT), made for the name of this API as its audience. */
  id_token: string;
  /** The organization; `default` if there is none. */
  org?: string | null;
};

/** A container image. */
export type Image = {
  /** The secret with the user's password. */
  password?: SecretName | null;
  /** The port on which its program listens, which it also gets as `PORT`. Default: the image's `EXPOSE`, or 8080. */
  port?: number | null;
  /** `registry/name:tag` or `registry/name@sha256:…`. A deploy pins a tag to its digest. Empty: the service's bundle is the image, as an OCI layout. */
  reference?: string;
  /** The user at the registry; empty: nobody signs in. */
  user?: string;
};

/** A destination that takes only HTTP requests, each of which the sidecar checks. With `https://`, the sidecar terminates the program's TLS. */
export type InspectedEgress = {
  /** The permitted requests; `* /**` permits all. */
  http: HttpPermit[];
  /** The hosts, with one port. */
  to: EgressRule;
};

/** The host of one of a service's instances. */
export type InstanceLocation = {
  /** `org/app/service` */
  cluster: string;
  host: string;
};

/** An instance that is replaced by one on another host. */
export type InstanceMove = {
  /** `org/app/service` */
  cluster: string;
  from: string;
  instance: string;
  /** The best host now. The scheduler chooses again when it places the new instance. */
  to: string;
};

/** An instance. */
export type InstanceTop = {
  app: string;
  host: string;
  instance: string;
  program?: Load | null;
  region: string;
  service: string;
  sidecar?: Load | null;
  state: string;
};

/** An instance: its placement, and what its host reports about it. */
export type InstanceView = {
  app: string;
  /** Whether its program is stopped until a request comes. Its state is `healthy` then. */
  asleep: boolean;
  /** Whether it has stayed healthy for its service's `min_healthy_time`. */
  available?: boolean | null;
  /** Whether its program has exited with status 0, and its `restart` leaves it stopped. Its state is `healthy` then. */
  completed?: boolean;
  /** Set while the program keeps exiting: more than once, and again within the last minute. */
  crashing?: CrashView | null;
  /** Why the instance is not healthy. */
  detail: string;
  /** Whether it is being drained. */
  draining: boolean;
  /** The first paths at which it has databases or uploads outside its volumes. */
  ephemeral_data?: string[];
  host: string;
  id: string;
  /** Whether it has a private network, whose only way in and out is its sidecar; null if the host has not said. */
  isolated?: boolean | null;
  last_exit?: ExitView | null;
  pid?: number | null;
  placed_ms: number;
  port?: number | null;
  region: string;
  restarts?: number | null;
  revision: string;
  /** What separates its program from others on the host: `container`, `vm`, `sandbox` (a user, files and limits of its own), `none`, or null if the host has not said. */
  separated?: string | null;
  service: string;
  sidecar_address?: string | null;
  sidecar_pid?: number | null;
  started_ms?: number | null;
  /** `placed` (its host has not reported it), `starting`, `healthy`, `unhealthy`, `draining`, `exited`, `stopped`, or `unknown` (its host is not alive). */
  state: string;
  /** Whether its host does not have the data of its volumes, so that it does not start. */
  volumes_missing: boolean;
  /** What its developer should know, such as a path whose files look persistent and are not. */
  warnings: string[];
};

/** A request for an invitation. */
export type InvitationRequest = {
  /** The person's name in the audit log, such as an email address. */
  name: string;
  /** The organization, if not the caller's own; only an operator can name another. */
  org?: string | null;
  /** At most the caller's role; `operator` only in the organization `default`. */
  role: TokenRole;
  /** How long it can be used, ms; three days by default, and 30 at most. */
  ttl_ms?: number | null;
};

/** A line that a job wrote. */
export type JobLine = {
  /** When it was written, ms since 1970. */
  at_ms: number;
  line: string;
};

/** A job with its last lines. */
export type JobReport = JobView & {
  /** Its last lines, at most 100. Empty while it runs: `/v1/logs` has them then. */
  output: JobLine[];
};

/** A job's token. */
export type JobToken = {
  /** The apps that it is limited to; empty: all of the organization. */
  apps: string[];
  expires_ms: number;
  org: string;
  role: TokenRole;
  token: string;
};

/** A job and its state, without its output. */
export type JobView = {
  app: string;
  /** The name of the token that started it; empty for a schedule. */
  by: string;
  /** The kind of its failure, with the codes of a deploy's cause. Absent unless it has failed. */
  code?: string | null;
  created_ms: number;
  /** The time of its schedule, ms since 1970. */
  due_ms?: number | null;
  ended_ms?: number | null;
  /** Whether it runs or is stopping, and control has lost contact with its host. */
  host_lost?: boolean;
  id: string;
  /** Why it waits for a host. */
  queued?: string | null;
  /** The region where it runs; null until a host has taken it. */
  region?: string | null;
  /** What it has made, if it is a build that is done. */
  result?: BuildResult | null;
  /** The revision's number; null if it is not kept any more. */
  revision?: number | null;
  run: string[];
  service: string;
  /** The signal that ended it. */
  signal?: number | null;
  /** `waiting`, `running`, `done` or `failed`. */
  state: string;
  /** Its exit status; null while it runs, and if a signal ended it. */
  status?: number | null;
  /** Whether it was stopped, and its host has not confirmed yet that the program has ended. Its state is `failed`. */
  stopping?: boolean;
  /** Why it has no exit status. */
  why: string;
};

/** Tokens of one issuer. */
export type JwtAuth = {
  /** The claim `aud` must have one of these. */
  audience?: string[];
  /** Further claims that a token needs. */
  claims?: Record<string, string[]>;
  /** A cookie that may have the token, in place of `Authorization`. */
  cookie?: string | null;
  /** The claim `iss`. */
  issuer: string;
  /** The URL of the issuer's keys. Default: as its OpenID configuration says. */
  jwks?: string | null;
};

/** A program got SIGKILL, because it did not end within its `stop_timeout` after SIGTERM. */
export type Kill = {
  /** ms since 1970. */
  at_ms: number;
  instance: string;
  region: string;
  /** The time that it was given. */
  stop_timeout_ms: number;
};

/** Responses that took at most `le_ms`, and at least 84 % of that. */
export type LatencyBucket = {
  le_ms: number;
  requests: number;
};

/** How exactly a rate limit holds over the edges that are alive. */
export type LimitBound = {
  burst: number;
  /** The most edges that count together. */
  edges: number;
  name: string;
  /** How many requests with one key these can admit beyond rate and burst, in any span of time. */
  overshoot: number;
  rate: string;
  /** `node`, `region` or `global`. */
  scope: string;
  /** How many edges or regions count by themselves. Each admits the whole rate. */
  separate: number;
};

export type LimitKey = string;

/** A token bucket for each value of a key. */
export type LimitRule = {
  /** The bucket's size. Default: the rate's count. */
  burst?: number | null;
  /** Only counts what would be refused. */
  dry_run?: boolean;
  /** How many bits of an IPv6 address make a client. Default: 64. */
  ipv6_prefix?: number | null;
  /** Requests that agree in all of these share a bucket; empty: those of one client address. */
  key?: LimitKey[];
  /** The requests that count. */
  match?: RouteMatch;
  /** The name in `RateLimit` fields and logs. Default: the rate. */
  name?: string | null;
  /** How fast the bucket refills. */
  rate: Rate;
  /** The edges that count together. */
  scope?: LimitScope;
  /** How long a refusal is held back, ms. */
  tarpit_ms?: number | null;
};

/** The edges that count together. */
export type LimitScope = "node" | "region" | "global";

/** A port of the edges that leads to a service. */
export type Listener = {
  /** The edges that listen, by `region` and `site`. Default: all of them. */
  advertise?: Selector | null;
  /** Time in which neither side sends, ms, after which a connection or flow ends. Default: the platform's default. */
  idle_ms?: number | null;
  /** Identifies it within the service. */
  name: ServiceName;
  /** Whether connections for no listener's name come here, too. */
  other_names?: boolean;
  /** The port. 443 is the edges' port for HTTPS, whichever that is. */
  port: number;
  /** The version of the PROXY protocol in which the service hears of the client's address. */
  proxy_protocol?: ProxyVersion | null;
  /** The names that TLS clients ask for. Their connections are passed on as they are, so that the service has the certificate. Empty: all connections are for the service. */
  sni?: string[];
  /** The service's named port to which it leads. Default: the main port. */
  target_port?: PortName | null;
  /** Whether it is a port for datagrams, not for connections. */
  udp?: boolean;
};

/** The load of a process. */
export type Load = {
  /** CPUs in use: 0.5 is half of one. */
  cpu: number;
  /** Resident memory, bytes. */
  memory_bytes: number;
};

/** Volumes whose data is not back yet. Their instance does not start until then. */
export type LostVolumesView = {
  /** The time of their newest backup, ms since 1970. */
  backup_ms?: number | null;
  /** `org/app/service`. */
  cluster: string;
  /** Why they wait, or why their restore has failed. */
  detail: string;
  id: string;
  region: string;
  /** `waiting` for a host, `restoring`, `no-backup` or `failed`. */
  state: string;
  /** Whether no instance waits for them: their service has fewer instances now, or is not deployed. */
  unused?: boolean;
};

/** A site that serves requests. */
export type MapSite = {
  has_edge: boolean;
  has_gateway: boolean;
  /** As in `/v1/sites`. */
  health: string;
  latitude?: number | null;
  longitude?: number | null;
  region: string;
  site: string;
};

/** A person who has lost access. */
export type MemberRemoved = {
  /** Whether the person stays listed as `blocked`, so that the provider does not let them in again. */
  blocked: boolean;
  id: string;
  name: string;
  /** The number of sessions that have ended. */
  sessions: number;
  /** The names of the API tokens that the person has created. They stay valid. */
  tokens: string[];
};

/** A person in an organization. */
export type MemberView = {
  /** Who has invited the person. */
  by?: string | null;
  created_ms: number;
  /** When the person's unused invitation expires. */
  expires_ms?: number | null;
  id: string;
  name: string;
  org: string;
  role: TokenRole;
  /** When the person last got a token. */
  seen_ms?: number | null;
  sessions: number;
  /** `invitation` or `provider`. */
  source: string;
  /** `invited`, `active` or `blocked`. */
  state: string;
};

/** Where copies of requests go. */
export type Mirror = {
  /** The revisions, by their labels. */
  select?: Selector | null;
  /** How many requests are copied. Default: all. */
  share?: Share | null;
  /** The service. Default: the route's. */
  to?: ServiceName | null;
};

/** A node that did not answer, or the region of such a node. */
export type Missing = {
  detail: string;
  /** The node's name; only for operators. */
  node?: string | null;
  region: string;
};

/** A further port on which a service's instances listen. */
export type NamedPort = {
  /** The number, which callers use too. */
  port: number;
  /** What is spoken there. */
  protocol: Protocol;
};

/** A new token. Its text is shown only this once. */
export type NewApiToken = {
  apps: string[];
  expires_ms?: number | null;
  id: string;
  name: string;
  org: string;
  role: TokenRole;
  token: string;
};

/** A new invitation. Its code is shown only this once. */
export type NewInvitation = {
  /** The URLs of the control nodes; none if the API only listens on loopback. */
  addresses: string[];
  /** SHA-256 of the root that has issued the certificate at those addresses, in hex. */
  ca_fingerprint: string;
  code: string;
  expires_ms: number;
  /** The id that the member has. */
  id: string;
  name: string;
  org: string;
  /** The API's public URL, if it has one. */
  public_url?: string | null;
  role: TokenRole;
};

/** What to run. */
export type NewJob = {
  /** The region; any of the service's by default. */
  region?: string | null;
  /** The program and its arguments. Without it, the service's own command runs. */
  run?: string[];
};

/** A secret's value: `value` for text, `base64` for anything else. */
export type NewSecret = {
  base64?: string | null;
  /** Whether the services that use it get new instances. Without that, it applies to those that start later. */
  restart?: boolean;
  value?: string | null;
};

/** Several secrets that are set together, or not at all. Others stay as they are. */
export type NewSecrets = {
  /** Names of secrets that may be created, but not changed. If one exists with another value, none is set. */
  create_only?: string[];
  /** Whether the services that use them get new instances, once. */
  restart?: boolean;
  /** The values by the secrets' names. */
  values: Record<string, string>;
};

/** A new token. It is shown only this once. */
export type NewToken = {
  /** The token with control's addresses, for `atoll join`; null until control has announced them. */
  addressed?: string | null;
  expires_ms: number;
  id: string;
  token: string;
};

/** The last check of a node's certificates, those of its sidecars included. */
export type NodeCertificates = {
  checked_ms?: number | null;
  handshakes: number;
  name: string;
  /** Why it is not `ok`. */
  reason?: string | null;
  /** `ok`; `pending` (it is being asked); `waiting` (for records under the new root); `failing`; `unreachable`; `outdated` (its version can't check). */
  state: string;
  /** The nodes whose records it is `waiting` for; `control` stands for desired state. */
  waits_for: string[];
};

/** The process of a node. */
export type NodeTop = Load & {
  node: string;
  region: string;
  roles: string[];
};

/** A node. */
export type NodeView = {
  admin_address: string;
  /** Whether gossip considers it alive. */
  alive: boolean;
  /** The addresses that an edge shares with others; empty if there are none. */
  anycast: AnycastView[];
  applied_ms: number;
  /** The newest version of the desired state that it has applied. */
  applied_version: number;
  /** Records that it failed to apply, and roles that it could not start (`role/NAME`). */
  apply_errors: string[];
  /** Whether it is connected to control. */
  attached: boolean;
  /** Absent without the role host, and for a host of an earlier version. */
  capacity?: CapacityView | null;
  certificate_not_after_ms: number;
  /** How far the clocks of most nodes are ahead of its own, ms; negative: behind; 0: close enough. */
  clock_correction_ms: number;
  /** Null unless it has the role control. */
  control?: ControlView | null;
  /** The newest version of the desired state that it should apply. */
  desired_version: number;
  /** Who drained it or its region; null if nobody did. */
  drained?: DrainedBy | null;
  /** Whether it reports that it takes nothing new. */
  draining: boolean;
  edge_http_address: string;
  edge_https_address: string;
  gateway_address: string;
  gossip_address: string;
  /** Set for a host that reports its abilities. */
  host?: HostAbilities | null;
  /** The gossip addresses of machines that share its identity; empty if there is no conflict. */
  identity_conflict: string[];
  /** What `advertise` can select the node by, besides its site and region. */
  labels: Record<string, string>;
  /** In degrees; null if the node has no coordinates. */
  latitude?: number | null;
  longitude?: number | null;
  name: string;
  pid: number;
  region: string;
  removed: boolean;
  roles: string[];
  site: string;
  software_version: string;
  /** Whether it is not alive, or has not applied the newest desired state. */
  stale: boolean;
  started_ms: number;
  /** The node's state in one word: `alive`; `conflict` (two machines run with its identity); `drained` (by an operator); `draining` (it is stopping, or has not followed the operator yet); `stale` (it has not applied the latest desired state); `detached` (gossip reaches it, but it has no connection to control); `gone` (unreachable); `degraded` (it could not start a role, which `apply_errors` names); `removed`. */
  state: string;
  /** When it last reported, by its own clock. */
  written_ms: number;
};

/** An OpenID provider, and the app as its client. */
export type OidcAuth = {
  /** The claims that a user needs. */
  claims?: Record<string, string[]>;
  /** The app's id there. */
  client_id: string;
  /** The provider's URL. */
  issuer: string;
  /** The scopes beside `openid`; empty: `email` and `profile`. */
  scopes?: string[];
  /** Has the client secret. */
  secret: SecretName;
  /** How long a sign-in lasts, ms. Default: 8 hours. */
  session_ms?: number | null;
};

/** An organization that was removed. */
export type OrgRemoved = {
  name: string;
  removed: boolean;
  /** The number of tokens that were revoked with it. */
  tokens: number;
};

/** An organization. */
export type OrgView = {
  apps: number;
  created_ms?: number | null;
  /** Null for the first organization, which always exists. */
  id?: string | null;
  name: string;
  /** While it is `suspending`: a sentence for each node that may still run or serve something of it. */
  pending: string[];
  /** What an operator has set. */
  quotas: Quotas;
  /** `active`, `suspending` or `suspended`. */
  state: string;
  tokens: number;
};

/** A request for a new organization. */
export type OrgWish = {
  /** Its name: a letter, then letters, digits and single dashes. */
  name: string;
};

/** The transports of OTLP, named as in `OTEL_EXPORTER_OTLP_PROTOCOL`. */
export type OtlpProtocol = "http/protobuf" | "grpc";

/** When an instance is ejected: it passes its checks, but its responses are errors. */
export type OutlierSpec = {
  /** After so many errors in a row; 0: never. */
  consecutive_errors?: number;
  /** The largest share of a region's instances that is ejected for their responses at a time. */
  max_ejected?: Share;
  /** The least number of responses in ten seconds with which an instance counts for that. */
  min_requests?: number;
  /** If its share of good responses is below the mean of all by so many standard deviations, in hundredths; 0: never. */
  sigma_hundredths?: number;
  /** If its responses usually take so many times as long as those of the median instance; 0: never. */
  times_median?: number;
  /** What follows when no instance of a region is healthy. */
  when_all_bad?: WhenAllBad;
};

export type PathPattern = string;

export type PathRegex = string;

/** A part of a request's way. */
export type Place = "client" | "edge" | "tunnel" | "gateway" | "sidecar" | "instance";

/** The changes that a deploy would make. */
export type Plan = {
  changes: PlannedChange[];
  /** How exactly the app's rate limits would hold. */
  limits?: LimitBound[];
  /** What would have become of recent traffic. Left out if no `egress` list, `[[allow]]` rule or route changes. */
  traffic?: TrafficImpact | null;
  /** Names of the app that no rule protects, although its other domains have rules. */
  unprotected?: string[];
  /** What may not be as the caller expects. */
  warnings?: string[];
};

/** A change that a deploy would make. */
export type PlannedChange = {
  /** `create`; `replace`; `update` (instances keep running); `restart` (the same specification, in new instances); `remove`; or `keep` (a service that does not change, or a setting that differs from the manifest and stays). */
  action: string;
  /** The details, as text for people. */
  detail: string;
  /** The object's name. */
  name: string;
  /** The kind of object: `app`, `service`, `host`, `domain` or `scale`. */
  object: string;
};

/** Which region gets a request. */
export type Policy = "waterfall" | "nearest" | "spread" | "local-only" | "fixed";

/** The rules that cover an app's recent traffic. */
export type PolicySuggestion = {
  /** For the callers of the app's services. */
  allow: SuggestedAllow[];
  /** For each service with external destinations. */
  egress: SuggestedEgress[];
  /** What the rules don't cover, as text for people. */
  notes: string[];
  window: TrafficWindow;
};

export type PortName = string;

/** An error with a stable code. Boxed to keep it small, since most functions here return it. */
export type Problem = Fields;

/** The rules of one `[[host]]`. */
export type Protection = {
  /** A request must pass each of these that matches. */
  access?: AccessRule[];
  /** Sheds unusual requests during a flood. */
  adaptive?: Adaptive | null;
  /** The first one that matches decides. */
  auth?: AuthRule[];
  /** Each of these that matches gets the request, in this order. */
  filters?: FilterRule[];
  /** The first one that matches decides. */
  firewall?: FirewallRule[];
  /** A request counts against each of these that matches. */
  limits?: LimitRule[];
};

/** The protocol that instances speak. */
export type Protocol = "http" | "http2" | "grpc" | "tcp" | "udp" | "none";

/** A version of the PROXY protocol. */
export type ProxyVersion = "v1" | "v2";

/** The progress of a purge. */
export type PurgeState = {
  /** Every live edge. */
  edges: EdgePurge[];
  /** Whether every live edge has applied the purge. */
  everywhere: boolean;
};

/** What to purge: any of these, or `all`. */
export type PurgeWish = {
  /** Everything stored for the app. */
  all?: boolean;
  /** Path prefixes, on every domain of the app. */
  prefixes?: string[];
  /** Marks responses as stale instead of removing them: they are revalidated before their next use. */
  soft?: boolean;
  /** Responses that carry one of these tags. */
  tags?: string[];
  /** URLs, such as `https://shop.example.com/p?x=1`. */
  urls?: string[];
};

/** The query parameters in the cache key. Names are compared as they appear in the URL, without decoding. A `*` at the end matches any suffix. */
export type QueryKey = "all" | {
  /** Only these; an empty list ignores the query. */
  only: string[];
} | {
  /** Every parameter except these. */
  all_but: string[];
};

/** A queue that instances work off. */
export type Queue = {
  /** How much of the queue an instance should have. */
  each: number;
  /** A command that prints how long the queue is. It runs beside an instance, with its environment. */
  length: string[];
};

/** What counts against the quotas. */
export type QuotaUsage = {
  addresses: number;
  apps: number;
  backup_bytes: number;
  bundle_bytes: number;
  cpu_millis: number;
  disk_bytes: number;
  domains: number;
  instances: number;
  memory_bytes: number;
  volume_bytes: number;
};

/** An organization's quotas. */
export type QuotaView = {
  org: string;
  /** The services that lack `resources.disk` or a volume's `size`, although there is a quota of that. */
  outside_disk_quotas: string[];
  /** With `require_microvms`, the services that were deployed before that, as `APP/SERVICE`. */
  outside_microvms: string[];
  /** What holds, with the defaults. */
  quotas: Quotas;
  /** What an operator has set. */
  set: Quotas;
  used: QuotaUsage;
};

/** How much an organization may have. Null leaves the default, which is no limit unless it is said. */
export type Quotas = {
  /** Entries in lists of addresses. Default: 100,000, and 2,000,000 for the first organization. */
  addresses?: number | null;
  /** Apps, previews included. */
  apps?: number | null;
  /** The size of the oldest backup of all volumes, and what later ones have added. Beyond it, backups fail. */
  backup_bytes?: number | null;
  /** Uploaded files. `control.bundles.org_bytes_max` is the default and the maximum. */
  bundle_bytes?: number | null;
  /** The same for `resources.cpu`, in thousandths of a processor. */
  cpu_millis?: number | null;
  /** The same for `resources.cpu`. */
  default_cpu_millis?: number | null;
  /** The same for `resources.disk`. */
  default_disk_bytes?: number | null;
  /** The `resources.memory` of services that are deployed without one. */
  default_memory_bytes?: number | null;
  /** The `size` of new volumes that are deployed without one. */
  default_volume_bytes?: number | null;
  /** The same for `resources.disk`. Each build may use as much again. */
  disk_bytes?: number | null;
  /** Custom domains, over all apps. */
  domains?: number | null;
  /** The sum of `max` over all services and regions. */
  instances?: number | null;
  /** The sum of `resources.memory` over the instances that count for `instances`. */
  memory_bytes?: number | null;
  /** HTTP requests to all apps at all edges, such as `1000/s` or `5000000/d`. */
  requests?: string | null;
  /** Whether each service that is deployed gets `microvm`. */
  require_microvms?: boolean;
  /** The sum of the volumes' `size` over those instances, and over the volumes that no instance has. */
  volume_bytes?: number | null;
};

export type Rate = string;

export type Rates = {
  /** Responses with a status of 500 or above. */
  failures_per_s: number;
  /** The median time to the response's head. */
  p50_ms?: number | null;
  p99_ms?: number | null;
  requests_per_s: number;
};

/** Whether the platform can serve requests. */
export type Ready = {
  /** Live edges that are connected to control, in any region. */
  edges: number;
  /** Removals that wait for a confirmation. */
  held: number;
  /** Whether every region is warm. */
  ready: boolean;
  regions: Record<string, RegionReady>;
};

/** One round of moves that evens the hosts out. */
export type RebalancePlan = {
  /** The instances of the services that were asked for, or whose moves are pending or have just started, without those that drain. */
  instances?: InstanceLocation[];
  /** Empty if the hosts are even, or while `pending` is not. */
  moves: InstanceMove[];
  /** The services whose instances from an earlier round are not replaced yet, as `org/app/service`. */
  pending: string[];
  /** The moves of those services. */
  pending_moves?: InstanceMove[];
};

/** A place to which alerts go. */
export type ReceiverView = {
  /** Why the last delivery failed; null if it did not. */
  error?: string | null;
  /** `webhook` or `mail`. */
  name: string;
};

/** A request of the last minutes. */
export type RecentRequest = {
  /** Empty if no app has the host. */
  app: string;
  /** When it arrived, ms since 1970. */
  at_ms: number;
  /** What the cache did, as in the access log. */
  cache?: string | null;
  /** The client's address. */
  client: string;
  /** Until the end of the response. Unlike `hops`, this includes the time in which the app streams its body. */
  duration_ms: number;
  edge: string;
  hops: HopTime[];
  host: string;
  /** Its `X-Request-Id`. */
  id: string;
  instance?: string | null;
  method: string;
  /** Without the query. */
  path: string;
  protocol: string;
  /** The reason code, if the platform answered itself or the body broke off. */
  reason?: string | null;
  /** The region that was asked last. */
  region?: string | null;
  /** The region whose gateway relayed the last attempt, because the direct link was down or slower. */
  relay?: string | null;
  /** The `app/service` to which the first instance has had it replayed. `instance` is then that service's. */
  replay?: string | null;
  revision?: string | null;
  route?: string | null;
  service?: string | null;
  site: string;
  status: number;
  trace_id?: string | null;
  /** All attempts: the first, retries, hedges and those of a replay. */
  tries: number;
  verdict: Verdict;
};

/** A DNS record. */
export type RecordView = {
  name: string;
  type: string;
  value: string;
};

/** The records of a name and type. */
export type RecordsWish = {
  /** How long resolvers may keep them, s. */
  ttl_s?: number;
  /** The values, as in a zone file. */
  values: string[];
};

/** Continues a recovery. */
export type RecoveryRequest = {
  /** Further regions without a host, each with the one that should stand in for it. */
  region_map?: Record<string, string>;
};

/** The missing regions and volumes of a platform that was rebuilt from its bucket. */
export type RecoveryView = {
  /** The time of the backup of control from which it came, ms since 1970; `null` if it was never rebuilt. */
  backup_ms?: number | null;
  /** The regions of services that have neither a host nor a substitute. */
  missing_regions: string[];
  /** Regions without a host, each with the one that stands in for it. */
  region_map: Record<string, string>;
  /** Whether it only reads the bucket, and runs no cron jobs. */
  rehearsal: boolean;
  /** The services, as `org/app/service`, that have hosts and their data, but no healthy instance. */
  unhealthy_services: string[];
  volumes: LostVolumesView[];
  /** The volumes that came back from an inconsistent or incomplete backup, and the backups of unknown services. */
  warnings?: string[];
};

/** The times to which one backup can be brought forward, in ms since 1970. */
export type RecoveryWindow = {
  /** The backup's id. */
  backup: string;
  /** The size of the backup and the log files that a restore to `to_ms` downloads. */
  bytes: number;
  from_ms: number;
  /** Whether the service has gone on with other volumes, which have a later history. */
  is_superseded: boolean;
  to_ms: number;
  volumes_id: string;
};

/** The times to which a service's volumes can be restored, with the archive of their log. */
export type RecoveryWindows = {
  /** The time of the newest archived file that is not superseded. If no window reaches it, an earlier file is missing. */
  archived_ms: number;
  /** Why that does not work now; empty if it does. */
  failure: string;
  /** Whether the service's log is archived. */
  is_enabled: boolean;
  /** One for each backup with an archive, oldest first. They may overlap. */
  windows: RecoveryWindow[];
};

/** A redirect. */
export type Redirect = {
  /** The status. */
  code?: number;
  /** The URL, or a path on the same host. The request's query is kept, unless this has one. */
  to: Template;
};

/** Names a session. */
export type RefreshRequest = {
  refresh_token: string;
};

/** An external service, as the gateways of one region see it. */
export type RegionHealth = {
  /** Whether a name, file or catalog can't be read, or does not fit the settings. */
  discovery_fails: boolean;
  /** The most serious problem, after the name of its source. It may quote another server: show it as text. */
  error?: string | null;
  /** Addresses that accept connections. */
  healthy: number;
  state: ExternalState;
  /** All addresses. */
  total: number;
};

export type RegionName = string;

/** The nodes that a region needs to serve requests, as far as control sees them: alive and not draining. */
export type RegionReady = {
  edge: boolean;
  gateway: boolean;
  host: boolean;
  /** Whether all of its hosts report that they have no container engine. */
  lacks_container_engine: boolean;
  /** Whether one of its hosts runs programs without private networks. */
  lacks_private_networks: boolean;
  warm: boolean;
};

/** A service in a region. */
export type RegionView = {
  /** Only for an external service. */
  external?: RegionHealth | null;
  healthy: number;
  max: number;
  min: number;
  placed: number;
  /** Wanted instances: `min`, or what `atoll scale` asked for. */
  wanted: number;
};

/** How a new revision takes over. */
export type ReleaseSpec = {
  /** What ends the release. */
  abort_if?: AbortRule[];
  /** The region that has the new revision by itself in the first step. */
  first_region?: RegionName | null;
  /** How long the previous revision goes on running once the new one has all requests, ms. */
  keep_ms?: number | null;
  /** Whether somebody has to say that it takes over. Otherwise it does so after the last step. */
  manual?: boolean;
  /** How long the previous revision serves what its open pages load, ms. */
  open_pages_ms?: number | null;
  /** The shares of requests that it gets in turn; empty: the default steps. */
  steps?: Step[];
  /** The way. */
  strategy?: Strategy;
};

/** A release, or how the last one ended. */
export type ReleaseView = {
  app: string;
  /** What it waits for, or why it was ended. */
  note: string;
  /** The revision's number; null if it is not kept any more. */
  number?: number | null;
  revision: string;
  service: string;
  /** The share of the requests that it gets. */
  share: string;
  /** When the step began, or the release ended, ms since 1970. */
  since_ms: number;
  /** `starting`, `running`, `paused`, `promoted` or `aborted`. */
  state: string;
  /** The number of its step, from 1, and how many there are. */
  step?: number | null;
  steps: number;
};

/** What is to happen with a release. */
export type ReleaseWish = {
  action: Action;
};

/** The deploy that removes an app. */
export type Removal = {
  deploy: string;
};

/** What the edges would do with a request. */
export type RequestExplanation = {
  /** The app that the address belongs to. */
  app: string;
  /** Every live edge, or the one that was asked for. */
  edges: EdgeExplanation[];
};

/** Limits for the requests to a service, as its manifest sets them. Null stands for the platform's default. */
export type RequestLimits = {
  /** How many requests an instance gets at a time. */
  concurrency?: Concurrency | null;
  /** Maximum time for a connection to the instance's port, ms. */
  connect_ms?: number | null;
  /** Interval at which edges write a comment into a silent event stream, ms. */
  event_ping_ms?: number | null;
  /** Maximum wait for the head of the response, ms. It begins when the instance has the whole request. */
  headers_ms?: number | null;
  /** Maximum time that a request waits while a sleeping instance starts, ms. Default: no instance sleeps. */
  hold_ms?: number | null;
  /** Maximum time in which neither side sends, ms. */
  idle_ms?: number | null;
  /** Maximum size of a request's body. */
  request_body_bytes?: number | null;
  /** Maximum time for the whole exchange, with all attempts and the response's body, ms. */
  total_ms?: number | null;
  /** The same for WebSockets and other upgraded connections, ms. */
  websocket_ms?: number | null;
};

/** Amounts of the resources that the scheduler counts. */
export type ResourceAmounts = {
  cpu_millis: number;
  disk_bytes: number;
  instances: number;
  memory_bytes: number;
};

/** What an instance may use of its host. Default: as much as is there. */
export type Resources = {
  /** Processors, in thousandths. */
  cpu_millis?: number | null;
  /** Memory, in bytes. */
  memory_bytes?: number | null;
  /** Processes and threads. */
  processes?: number | null;
};

/** Whether a host restarts a program that has exited by itself. */
export type RestartPolicy = "always" | "on-failure" | "never";

/** The services to restart. */
export type RestartWish = {
  /** A single service; by default, every service of the app. */
  service?: string | null;
};

/** The start of a database on a scratch copy of its newest backup. */
export type RestoreTest = {
  /** Why it has failed or was skipped. */
  cause: string;
  /** Whether the database became healthy; `null` if the test was skipped. */
  healthy?: boolean | null;
  /** The last lines of a database that has failed. */
  output: string[];
};

/** The data that an app's instances have left outside their volumes. */
export type RetainedDataList = {
  archives: RetainedDataView[];
  /** The hosts that have had instances of the app, and have not answered. */
  unreachable_hosts: string[];
};

/** The archive of one run of a program. */
export type RetainedDataView = {
  /** The folders that a new volume has got. */
  adopted_paths: string[];
  /** The size of the tar archive. */
  bytes: number;
  /** When the program ended, ms since 1970. */
  ended_ms: number;
  /** When its host removes it at the latest, ms since 1970. */
  expires_ms: number;
  host: string;
  id: string;
  instance: string;
  /** A sentence for each part of the data that the archive lacks. */
  losses: string[];
  /** Its databases and uploads, as the program has seen them. The archive also has other files that it has written. */
  paths: string[];
  service: string;
};

/** When a request is sent to another instance. */
export type Retry = {
  /** The longest wait, ms. */
  backoff_max_ms?: number | null;
  /** The wait before the second try, ms. Later ones double it. */
  backoff_ms?: number | null;
  /** How long a response may take before another instance is asked, too, ms. */
  hedge_ms?: number | null;
  /** The responses that another instance may better. A request that got none is always sent again, if its method allows that. */
  on?: RetryOn[];
  /** How often a request is sent at most. Default: three times. */
  tries?: number | null;
};

export type RetryOn = string;

/** A revision. */
export type RevisionView = {
  app: string;
  /** The name of the token that deployed it. */
  by: string;
  /** Fields that differ from the previous revision; empty for the oldest one that is kept. */
  changed: string[];
  created_ms: number;
  id: string;
  number: number;
  /** Whether it was rolled back, so that later rollbacks skip it. */
  reverted: boolean;
  service: string;
  spec: Record<string, unknown>;
  /** `running` (the service's desired revision), `previous` (available for a rollback) or `failed`. */
  state: string;
};

/** Whose certificates to revoke: one of the two. */
export type RevokeWish = {
  /** A node. It is removed, and the certificates of the services that are placed on it are revoked too. */
  node?: string | null;
  /** A service, as `org/app/service`. */
  service?: string | null;
};

/** A service whose earlier certificates are revoked. */
export type RevokedView = {
  at_ms: number;
  by: string;
  /** False while its hosts get new ones. */
  denied: boolean;
  service: string;
};

/** What the instance is asked for instead. */
export type Rewrite = {
  /** The host. */
  host?: string | null;
  /** The path. */
  path?: Template | null;
  /** Whether `Location` and the paths of cookies in the response are changed back, so that they fit what the client sees. */
  restore?: boolean;
};

/** What to go back to. Without `service` and `revision`: the whole app, as it was before its last deploy. */
export type RollbackWish = {
  /** Only say what would change. */
  dry_run?: boolean;
  /** The revision's number. Default: the newest one before the current revision that neither failed nor was rolled back. */
  revision?: number | null;
  /** The service to roll back; required with `revision` if the app has several. */
  service?: string | null;
};

/** A fault made on purpose. */
export type RouteFault = {
  /** The status with which it is refused. */
  abort?: number | null;
  /** How long a request waits at the edge, ms. */
  delay_ms?: number | null;
  /** How many requests are affected. Default: all. */
  share?: Share | null;
};

/** Limits of a route. Null leaves the service's. */
export type RouteLimits = {
  /** Replaces the service's `headers_ms`. */
  headers_ms?: number | null;
  /** Replaces the service's `idle_ms`. */
  idle_ms?: number | null;
  /** Replaces the service's `request_body_bytes`. */
  request_body_bytes?: number | null;
  /** Replaces the service's `total_ms`. */
  total_ms?: number | null;
};

/** What a request must be like for a route to take it. All of it must hold. */
export type RouteMatch = {
  /** Networks of clients; empty: any. */
  clients?: string[];
  /** Cookies. */
  cookies?: Record<string, ValueMatch>;
  /** Regions of edges; empty: any. */
  edge_regions?: RegionName[];
  /** Header fields, by their names in lower case. */
  headers?: Record<string, ValueMatch>;
  /** Methods; empty: any. GET also stands for HEAD. */
  methods?: string[];
  /** The path. Default: any. */
  path?: RoutePath | null;
  /** Parameters of the query. */
  query?: Record<string, ValueMatch>;
  /** The path, as a regular expression. */
  regex?: PathRegex | null;
  /** Tags, of which the client has at least one; empty: any client. */
  tags?: ClientTag[];
  /** A condition for everything else. */
  when?: Condition | null;
};

export type RoutePath = string;

/** A route. The first one whose `match` takes a request decides what becomes of it. */
export type RouteSpec = {
  /** Bodies up to this size reach the instance in one go, in bytes. */
  buffer_bytes?: number | null;
  /** Lets pages of other origins use the responses. */
  cors?: Cors | null;
  /** Pages for the errors that the platform makes, by status (`503`) or class (`5xx`). */
  errors?: Record<string, string>;
  /** Delays or refuses requests, to try out how clients bear it. */
  fault?: RouteFault | null;
  /** Limits that replace the service's own ones. */
  limits?: RouteLimits;
  /** The requests that the route takes. */
  match?: RouteMatch;
  /** Sends copies of requests to other instances, whose responses nobody sees. */
  mirror?: Mirror | null;
  /** The name that people read. Empty: the path. */
  name?: string;
  /** The named port that gets them, at every service that the route leads to. Default: the main port. */
  port?: PortName | null;
  /** For how long the client's other requests then go to `region` too, past the cache, ms. */
  read_your_writes_ms?: number | null;
  /** Sends clients elsewhere. */
  redirect?: Redirect | null;
  /** The only region that gets them. Default: the nearest healthy one. */
  region?: RegionName | null;
  /** Changes the request's header fields. */
  request_headers?: HeaderChanges;
  /** Answers at the edge. */
  respond?: DirectResponse | null;
  /** Changes the response's header fields. */
  response_headers?: HeaderChanges;
  /** When requests are sent again. */
  retry?: Retry | null;
  /** Changes what the instance is asked for. */
  rewrite?: Rewrite | null;
  /** The revisions of the service that get them, by their labels. Default: those that are being deployed. */
  select?: Selector | null;
  /** Divides the requests. */
  split?: SplitPart[];
  /** Keeps a client at its part of the split. */
  sticky?: Sticky | null;
  /** The service that gets the requests. */
  to?: ServiceName | null;
};

/** Where requests for a domain go. */
export type RouteView = {
  app: string;
  /** The number of cache rules for the domain. */
  cache_rules: number;
  domain: string;
  own: boolean;
  /** The path that is routed, with everything below it. */
  path: string;
  /** Regions in which instances may run. */
  regions: string[];
  /** Whether the edges serve the domain. */
  served: boolean;
  service: string;
};

export type RuleIds = string;

/** A cookie's attribute `SameSite`. */
export type SameSite = "strict" | "lax" | "none";

/** The number of instances in a region. */
export type Scale = {
  /** The limit for scaling; at least `min`. */
  max: number;
  /** The minimum number of instances. */
  min: number;
};

/** The wanted number of instances. */
export type ScaleWish = {
  /** By region; null restores the manifest's `min`. Regions that are left out stay as they are. */
  regions: Record<string, number | null>;
};

/** What else decides about the number of instances between `min` and `max`. */
export type Scaling = {
  /** The share of its processors that an instance should use: of `Resources::cpu_millis`, or else of one. */
  cpu?: Share | null;
  /** The queue that instances work off. */
  queue?: Queue | null;
};

/** A cron line of five fields, and the time zone in which it is meant. */
export type Schedule = {
  /** Minute, hour, day of the month, month and day of the week. */
  cron: string;
  /** A name of the IANA database, such as `Europe/Berlin`. */
  time_zone: string;
};

/** A secret that was set or removed. */
export type SecretAnswer = SecretView & {
  /** The deploys that give its users new instances, by app. Empty if they all have this value. */
  restarts: Record<string, string>;
};

export type SecretName = string;

/** How a service uses a secret. */
export type SecretUse = {
  /** Whether the variable holds the path of a file with the value, instead of the value itself. */
  file?: boolean;
  /** The app's secret of this name, or else its organization's. */
  secret: SecretName;
};

/** A secret, without its value. */
export type SecretView = {
  /** The app that it belongs to. Absent: the organization. */
  app?: string | null;
  /** The apps that get new instances when it changes. */
  apps_to_restart: string[];
  /** The name of the token that set it. */
  by: string;
  name: string;
  /** When it was set, ms since 1970. */
  set_ms: number;
  /** The services that use it: `app/service`. */
  used_by: string[];
  /** The variable of its app whose value it holds. */
  variable?: string | null;
  /** With `variable`: the services that get it. Empty: all but the databases. */
  variable_for?: string[] | null;
  /** Counts up from 1 with each new value. */
  version: number;
};

/** Secrets that were set together. */
export type SecretsResponse = {
  /** The deploys that give their users new instances, by app. */
  restarts: Record<string, string>;
  secrets: SecretView[];
};

export type Selector = string;

export type ServiceName = string;

/** The content of a revision: everything that a host needs to run an instance, and control to place it. */
export type ServiceSpec = {
  /** Further names by which the app's instances and jobs resolve it. */
  aliases?: string[];
  /** The callers that it accepts. A change replaces no instance, since this is not part of what runs. */
  allow?: AllowRule[];
  /** The aliases that its instances and jobs resolve, each with its service. Control fills this in. */
  app_aliases?: Record<string, ServiceName>;
  /** What the main port speaks, if `protocol` is `tcp`. */
  app_protocol?: AppProtocol | null;
  /** The secrets `env.NAME` of the app's variables that it gets, which override its other variables. Control fills this in. */
  app_variables?: SecretName[];
  /** How its volumes are backed up. Control asks hosts to do it; it is not part of what runs. */
  backup?: BackupSpec;
  /** How requests divide among its instances. A change replaces no instance. */
  balance?: BalanceSpec;
  /** Set if a build in the sandbox has made the bundle. */
  built?: BuiltFiles | null;
  /** The bundle that hosts unpack as the working directory, instead of `working_dir`. */
  bundle?: Bundle | null;
  /** The services that it calls. Each instance has a listener of its sidecar for each of them. */
  calls?: CallTarget[];
  /** Catalogs that list further endpoints. */
  catalogs?: Catalog[];
  /** Health checks. Without any, the port must accept connections; without a port, the program must run. */
  checks: Check[];
  /** The app's other services that may form a cluster with it. Control fills this in. */
  cluster_peers?: ServiceName[];
  /** The variables whose values were filled into its Compose file, and its optional `env_file`s as `file:PATH`. A later deploy of that file must have them too. */
  compose_inputs?: string[];
  /** How its container is set up. */
  container?: ContainerSpec;
  /** The services of the app whose instances are replaced before its own. */
  depends_on?: ServiceName[];
  /** How long a replaced instance may finish its open requests, ms. */
  drain_ms: number;
  /** External hosts that it may connect to through its sidecar. */
  egress?: EgressRule[];
  /** Whether connections there leave by the region's gateways, whose addresses don't change. */
  egress_by_gateway?: boolean;
  /** Secrets that the sidecar adds to requests there. */
  egress_fields?: EgressField[];
  /** Further external hosts, whose requests the sidecar inspects. They take precedence over `egress`, which must not be empty: without other rules, it is `["none"]`. */
  egress_inspected?: InspectedEgress[];
  /** How all of its endpoints are reached over TLS. Default: those with `https://` are. */
  endpoint_tls?: EndpointTls | null;
  /** Where it is, if Atoll does not run it. Its regions, whose gateways reach it, then have no instances. */
  endpoints?: ExternalEndpointUrl[];
  /** Environment variables, added to those that the host sets. */
  env: Record<string, string>;
  /** The gateways that reach its endpoints, by `site` and their labels. A deploy narrows `regions` to theirs. */
  gateway_selector?: Selector | null;
  /** The hosts on which its instances and jobs may run. */
  host_selector?: Selector | null;
  /** The hostname of its instances. Default: the service's name if it has volumes, or else the instance's id. */
  hostname?: string | null;
  /** The container image in which it runs. `run` then takes the place of the image's own command, if there is one. */
  image?: Image | null;
  /** The revision's labels. */
  labels: Record<string, string>;
  /** Limits for the requests to it. A change replaces no instance. */
  limits?: RequestLimits;
  /** Ports of the edges that lead to it without HTTP. A change replaces no instance. */
  listeners?: Listener[];
  /** The version of the manifest that defines it, if that is not 1. `network_identity` implies version 2. */
  manifest_version?: number | null;
  /** Whether each of its instances and jobs has a kernel of its own. */
  microvm?: boolean;
  /** How long the first new instance must have been healthy before old ones drain or the deploy ends, ms. Default: the platform's default. */
  min_healthy_ms?: number | null;
  /** The entries of `secrets` that a container gets only as files in `/run/secrets`, without a variable. */
  mounted_secrets?: string[];
  /** Whether each instance has a hostname and an address of its own, and only its own processes come from 127.0.0.1. */
  network_identity?: boolean;
  /** Whether the platform leaves `PORT` as the image or `env` has it. */
  omits_port_variable?: boolean;
  /** The port of a program without an image, for hosts that isolate instances. Default: the host picks one. */
  port?: number | null;
  /** Further ports, by their names. */
  ports?: Record<string, NamedPort>;
  /** Whether it has the app's own host name, whatever other services are public. */
  primary?: boolean;
  /** SHA-256 of the files in `working_dir` that `run` names, in hex. Without a bundle, it shows that the program has changed. */
  program?: string | null;
  /** The protocol that instances speak. */
  protocol: Protocol;
  /** Whether instances get the variable `http_proxy`, through which they reach `*.internal`. */
  proxy_env?: boolean;
  /** Whether the edges serve it to the internet. */
  public: boolean;
  /** The regions where it runs, with their instance counts. */
  regions: Record<string, Scale>;
  /** How long an instance that has taken over volumes gets calls only from its cluster's members, ms. */
  rejoin_ms?: number | null;
  /** The app's services that reach it during a handover, in place of `cluster_peers`. */
  rejoin_peers?: ServiceName[];
  /** How a new revision takes over. */
  release?: ReleaseSpec;
  /** The services of the app that a deploy updates before it runs this one's release command. */
  release_after?: ServiceName[];
  /** A command that runs once before instances of a new revision start, such as a migration. If it fails, so does the deploy. */
  release_command?: string[];
  /** What an instance may use of its host. */
  resources?: Resources;
  /** Whether a program without a port is restarted when it exits. */
  restart?: RestartPolicy;
  /** Program and arguments; `$NAME`, `${NAME}` and `$$` are expanded by the host. */
  run: string[];
  /** What decides about the number of instances, besides requests. */
  scaling?: Scaling;
  /** When it runs, as a job. Default: all the time. */
  schedule?: Schedule | null;
  /** A command that removes sensitive data from a preview that is restored from backups, before it gets any traffic. */
  scrub_command?: string[];
  /** Environment variables with secrets, which hosts get from control. */
  secrets?: Record<string, SecretUse>;
  /** The volumes that it mounts from another service. It runs on their host. */
  shared_volumes?: SharedVolume[];
  /** Set if the edges serve the files of its bundle. It then has nothing to run, and no regions. */
  site?: StaticSite | null;
  /** Time without requests after which instances sleep, in regions whose `min` is 0, ms. */
  sleep_after_ms?: number | null;
  /** The signal that stops a program without an image, in place of SIGTERM. A container's is in `container`. */
  stop_signal?: string | null;
  /** Time between SIGTERM and SIGKILL, ms. Default: the host's default. */
  stop_timeout_ms?: number | null;
  /** The app's own collector. A change replaces no instance. */
  telemetry?: TelemetrySpec | null;
  /** Environment variables whose values refer to secrets (`${secret:NAME}`) or to other variables (`${var:NAME}`). */
  templates?: Record<string, VariableTemplate>;
  /** How requests divide among its regions. A change replaces no instance. */
  traffic?: TrafficSpec;
  /** Folders that stay on their host when an instance is replaced. */
  volumes?: Volume[];
  /** Absolute working directory; empty with a bundle. */
  working_dir: string;
  /** Whether the sidecar of each instance serves xDS to it. */
  xds?: boolean;
};

/** A service in a region. Figures that were not measured are left out. */
export type ServiceTop = {
  app: string;
  /** CPUs in use by the instances, sidecars included. */
  cpu?: number | null;
  /** Requests that were answered with a status of 500 or above. */
  failures_per_s?: number | null;
  /** Healthy instances among them. */
  healthy: number;
  in_flight?: number | null;
  /** Instances placed in the region. */
  instances: number;
  /** Resident memory of the instances, sidecars included. */
  memory_bytes?: number | null;
  /** The median time until the gateway had the response's head. */
  p50_ms?: number | null;
  p99_ms?: number | null;
  region: string;
  /** Requests through the region's gateways. Direct calls between sidecars are not counted. */
  requests_per_s?: number | null;
  service: string;
};

/** A service. */
export type ServiceView = {
  app: string;
  /** `org/app/service`. */
  cluster: string;
  /** For an external service: up to 32 addresses and faults in each region, problems first. */
  endpoints?: ExternalEndpoint[];
  id: string;
  /** The revision of the last successful deploy. */
  last_good?: string | null;
  /** The last time that one of its programs had to be killed. */
  last_kill?: Kill | null;
  /** The revision's number; each deploy of the service counts it up. */
  number?: number | null;
  public: boolean;
  /** Wanted instances by region. */
  regions: Record<string, RegionView>;
  /** The revision that it should run now. */
  revision?: string | null;
  service: string;
  url?: string | null;
  /** The jobs on unreachable hosts for which its schedule or its removal waits. */
  warnings?: string[];
};

/** A request for a session. */
export type SessionRequest = {
  /** The organization; by default, the one in which the person has the highest role. */
  org?: string | null;
  proof: SignInProof;
};

/** The result of signing out. */
export type SessionRevoked = {
  /** False if there was no such session any more. */
  revoked: boolean;
};

/** The tokens of a session. */
export type SessionTokens = {
  /** The bearer token for the API. */
  access_token: string;
  /** When the session ends even if it is used, ms since 1970: the provider has given no refresh token. */
  ends_ms?: number | null;
  /** How long that is valid. */
  expires_in_ms: number;
  name: string;
  org: string;
  /** The other organizations in which the provider gives the person a role. */
  other_orgs: string[];
  /** Gets the next tokens, once. */
  refresh_token: string;
  role: TokenRole;
};

/** A key of the platform's settings, its value, and where that comes from. */
export type SettingView = {
  /** A key of `[control]`, such as `backups.s3.bucket`. */
  key: string;
  /** `store`, or `file` for the leader's configuration. */
  source: string;
  /** Secrets and the contents of files are `(hidden)`. */
  value: unknown;
};

/** The result of a change. */
export type SettingsChange = {
  /** False if they had these values already. */
  changed: boolean;
  /** The settings are in effect once `applied_version` has reached this. */
  version: number;
  /** Problems that did not stop the change. */
  warnings?: string[];
};

/** A change of the platform's settings. All of it is made, or nothing. */
export type SettingsPatch = {
  /** Whether the storage of backups may change although backups exist. */
  confirm?: boolean;
  /** Sections, such as `alerts`, that come from each node's file again. */
  reset?: string[];
  /** A JSON Merge Patch (RFC 7396) of `[control]`. A key that names a file takes the file's contents. */
  set?: Record<string, unknown>;
};

/** The platform's settings that differ from their defaults. */
export type SettingsView = {
  /** The version with which the leading control node has started. */
  applied_version: number;
  /** Why stored settings are not in effect. */
  errors: string[];
  /** Whether that node restarts by itself to apply a change. */
  restarts: boolean;
  settings: SettingView[];
  /** The number of changes so far. */
  version: number;
};

/** `warning`: something will break, or works less well. `error`: something is broken, or about to be. */
export type Severity = "ok" | "warning" | "error";

export type Share = string;

/** A mount of another service's volume. */
export type SharedVolume = {
  /** Whether a single instance and its successor may write it at once. Otherwise the strategy must be `immediate`. */
  concurrent_writes?: boolean;
  /** The service that has the volume. */
  from: ServiceName;
  /** The volume's name there. */
  name: VolumeName;
  /** Where a container sees it, absolute; or for another program, the folder of its files that it replaces, relative. */
  path?: string | null;
  /** Whether a container can only read it. */
  read_only?: boolean;
};

/** How people sign in to this platform. */
export type SignInMethods = {
  /** The issuer of the OpenID provider; null if people only sign in by invitation. */
  provider?: string | null;
  /** The port on the CLI's machine to which the provider sends browsers back; 0: any. */
  redirect_port: number;
};

/** The person has not confirmed the device's code yet. */
export type SignInPending = {
  /** Whether pauses must be five seconds longer from now on. */
  slow_down: boolean;
};

/** What shows who somebody is. */
export type SignInProof = {
  /** The code of an invitation. */
  invitation: {
    /** A random text. With the same one, the request can be repeated for a minute. */
    attempt: string;
    code: string;
  };
} | {
  /** What the provider has sent the browser back with. */
  authorization_code: {
    code: string;
    code_verifier: string;
    /** The parameter `iss`, if there was one. */
    issuer?: string | null;
    port: number;
  };
} | {
  /** The `device_code` of a sign-in on another machine. */
  device_code: string;
};

/** A kind of telemetry. */
export type Signal = "traces" | "metrics" | "access_logs" | "logs";

/** A certificate that is used at one site. */
export type SiteCertificate = {
  fingerprint: string;
  not_after_ms: number;
};

/** A certificate with its key. */
export type SiteCertificateWish = {
  /** The chain in PEM: the domain's own certificate first, then its issuers. */
  certificate_pem: string;
  /** The private key in PEM, without a passphrase. */
  key_pem: string;
};

/** A node at a site. */
export type SiteNode = {
  /** The addresses that it shares with other edges; empty if there are none. */
  anycast: AnycastView[];
  name: string;
  /** The node's state, as in `/v1/nodes`. */
  state: string;
};

/** A site. */
export type SiteView = {
  /** `healthy` (every node is), `degraded`, `gone` (no node is reachable), `drained` (every node is), or `empty` (no node has joined). */
  health: string;
  /** In degrees, as its nodes report; null if they have no coordinates. */
  latitude?: number | null;
  longitude?: number | null;
  nodes: SiteNode[];
  region: string;
  /** The roles of its nodes. */
  roles: string[];
  site: string;
};

/** A database that is added as by `atoll add`. */
export type SourceDatabase = "postgres" | "mysql" | "redis";

/** The source of an app. It has either `url` or `image`. */
export type SourceSpec = {
  /** With `url`; the repository's default branch if absent. */
  branch?: string | null;
  /** The databases that it gets besides those of its manifest or its drivers. */
  databases?: SourceDatabase[];
  /** A container image. */
  image?: string | null;
  /** With `image`: the port on which it serves HTTP, unless it listens on `$PORT`. */
  port?: number | null;
  /** A git repository, such as `https://github.com/acme/shop.git` or `git@github.com:acme/shop.git`. */
  url?: string | null;
};

/** One attempt to deploy an app from its source. */
export type SourceSync = {
  /** Null for an image, and if the repository could not be read. */
  commit?: string | null;
  /** Null while it runs. */
  ended_ms?: number | null;
  has_succeeded: boolean;
  /** How many lines came before `output`. */
  omitted_lines: number;
  /** Its last lines. */
  output: string[];
  started_ms: number;
};

/** An app's source. */
export type SourceView = {
  app: string;
  /** The name of the token or the person that has set it. */
  by: string;
  /** For an SSH URL: the public key that needs read access to the repository. */
  deploy_key?: string | null;
  /** Whether a sync waits for its start. */
  is_queued: boolean;
  spec: SourceSpec;
  /** The running or the last sync. */
  sync?: SourceSync | null;
  /** The webhook's secret. Absent for the role `read`. */
  webhook_secret?: string | null;
  /** For a repository: where its webhook is sent. Only a path if control has no `public_name`. */
  webhook_url?: string | null;
};

/** A part of a split. Requests are divided in this order: those that meet `when` go here, as many of them as `strength` says; the weights of all parts divide the rest. */
export type SplitPart = {
  /** The revisions, by their labels. */
  select?: Selector | null;
  /** How many of those do. Default: all. */
  strength?: Share | null;
  /** The service. Default: the route's. */
  to?: ServiceName | null;
  /** The part's share, beside the other parts' weights. */
  weight?: number;
  /** The requests that come here first. */
  when?: Condition | null;
};

/** How changes of virtual hosts and clusters reach the sites. */
export type Staging = {
  /** That site, while its nodes are alive; null: the first one by name. */
  first_site?: string | null;
  /** Whether one site tries them before the others get them. */
  staged: boolean;
};

/** A static site. Its files are the service's bundle. */
export type StaticSite = {
  /** How long the assets of a replaced revision are still served, ms. Default: a day. */
  keep_assets_ms?: number | null;
  /** Whether a page that has no file gets `index.html`, for the router of a single-page app. */
  spa?: boolean;
};

/** An instance that can't move. */
export type Staying = {
  /** `org/app/service`. */
  cluster: string;
  /** Whether its service has healthy instances on hosts that are not drained. */
  elsewhere: boolean;
  /** Empty for volumes that have no instance. */
  instance: string;
  /** The id of its volumes, which are on this host; null if it has none. */
  volumes?: string | null;
};

export type Step = string;

/** The CA after a step. `GET /v1/ca` shows how nodes follow. */
export type StepTaken = {
  intermediate_fingerprint: string;
  phase: string;
  root_fingerprint: string;
  roots_pem: string;
};

/** A step in the rotation of the root. */
export type StepWish = {
  /** `start`, `switch`, `finish` or `abort`. */
  step: string;
  /** Nodes that the step does not wait for. */
  without?: string[];
};

/** Keeps a client where its first request went. */
export type Sticky = {
  /** By what the client is known. */
  by: StickyBy;
  /** Whether the client also stays at its instance, as long as that serves. */
  instance?: boolean;
  /** The name of the cookie or header field. */
  name?: string | null;
  /** With which requests from other sites browsers send the cookie. */
  same_site?: SameSite;
  /** How long the cookie lasts, in seconds. Default: until the browser ends. */
  ttl_s?: number | null;
};

/** By what a client is known again. */
export type StickyBy = "cookie" | "header" | "client";

/** The way in which a new revision takes over. */
export type Strategy = "rolling" | "bluegreen" | "canary" | "immediate";

/** An `[[allow]]` rule. */
export type SuggestedAllow = {
  from: string[];
  /** Empty: everything is allowed. */
  http: string[];
  /** What to check before using it; may be empty. */
  note: string;
  /** Calls of these callers that were refused. */
  refused: number;
  to: string;
};

/** The `egress` list of a service. */
export type SuggestedEgress = {
  rules: SuggestedEgressRule[];
  service: string;
};

/** One entry of an `egress` list. */
export type SuggestedEgressRule = {
  /** Connections, flows and requests that were allowed. */
  allowed: number;
  /** What to check before using it; may be empty. */
  note: string;
  refused: number;
  /** Such as `api.example.com:443`. */
  rule: string;
};

/** What a person confirms for one sync. */
export type SyncOptions = {
  /** The app may go on without data that it has now, in a volume or outside of one. */
  leave_data?: boolean;
  /** A generated manifest may replace one that was written by hand, with all of its settings. */
  overwrite?: boolean;
};

/** Where nodes send a service's telemetry, and which. */
export type TelemetrySpec = {
  /** The collector's base URL, as in `OTEL_EXPORTER_OTLP_ENDPOINT`. */
  endpoint: string;
  /** The secret with the requests' header fields, as in `OTEL_EXPORTER_OTLP_HEADERS`. */
  headers?: SecretName | null;
  /** How OTLP is carried. */
  protocol?: OtlpProtocol;
  /** The share of requests that is traced, besides failed and slow ones. Default: the platform's. */
  sample?: Share | null;
  /** What the collector gets. */
  signals?: Signal[];
  /** The time to the response's head from which a request is slow. Default: the platform's. */
  slow_ms?: number | null;
};

export type Template = string;

/** Which other edges are asked for a response before the region. */
export type Tier = "none" | "local" | "regional";

/** A version of TLS. */
export type TlsVersion = "1.2" | "1.3";

/** A token that was removed. */
export type TokenRemoved = {
  id: string;
  removed: boolean;
};

/** The permissions of a token. Each role includes the ones before it. */
export type TokenRole = "read" | "deploy" | "admin" | "operator";

/** A token, without its secret. */
export type TokenView = {
  created_ms: number;
  expires_ms: number;
  id: string;
  node?: string | null;
  region: string;
  roles: string[];
  site: string;
  /** `valid`, `used` or `expired`. */
  state: string;
  used_by?: string | null;
};

/** A request for a new join token. */
export type TokenWish = {
  /** The only node name that may join with the token; any name by default. */
  node?: string | null;
  /** The site's region; optional if control knows the site. */
  region?: string | null;
  /** The roles that the node gets. */
  roles: string[];
  /** The site where the node is. */
  site: string;
  /** How long the token is valid, ms; an hour by default. */
  ttl_ms?: number | null;
};

/** What changed `egress` lists, `[[allow]]` rules and routes would have done to recent traffic. */
export type TrafficImpact = {
  /** At most 100: certain effects first, then the busiest. */
  affected: AffectedTraffic[];
  /** How many endpoints and destinations were checked against changed rules. With 0, nothing is known. */
  checked: number;
  /** What could not be checked, as text for people. */
  notes: string[];
  window: TrafficWindow;
};

/** How the requests to a service divide among its regions. */
export type TrafficSpec = {
  /** The weights of the policy `fixed`. */
  fixed?: Record<string, number>;
  /** By region: the order of regions for the requests that its edges get. Regions that are not listed follow by distance. */
  order?: Record<string, RegionName[]>;
  /** Which region gets a request. */
  policy?: Policy;
  /** The share below which requests come back. */
  return_at?: Share;
  /** The share of a region's capacity above which the excess moves on. */
  spill_at?: Share;
};

/** The requests of the last ten seconds. */
export type TrafficView = {
  at_ms: number;
  /** The 1000 busiest links with TCP, UDP, external destinations or refused calls. */
  connections: ConnectionEdge[];
  /** Since when `connections` are counted, ms since 1970: the start of the previous hour. */
  connections_since_ms: number;
  flows: Flow[];
  /** The 1000 busiest pairs of caller and service that had requests in the last hour. */
  graph: GraphEdge[];
  sites: MapSite[];
};

/** The time whose traffic was looked at. */
export type TrafficWindow = {
  /** For how many of its seconds control has taken reports. */
  observed_s: number;
  /** The start of its first hour or the creation of the app, ms since 1970. */
  since_ms: number;
  until_ms: number;
};

/** A trusted branch. */
export type TrustView = {
  /** Whether jobs get in whose event a stranger can cause. */
  any_event: boolean;
  app?: string | null;
  branch: string;
  /** The name of the token that added it. */
  by: string;
  created_ms: number;
  id: string;
  provider: string;
  repository: string;
  role: TokenRole;
};

/** A repository's branch to trust. */
export type TrustWish = {
  /** Whether jobs get in whose event a stranger can cause, such as GitHub's `workflow_run`. Those of pull requests never do. */
  any_event?: boolean;
  /** The only app that they may touch. */
  app?: string | null;
  branch: string;
  /** `github`, `gitlab`, or a name from `control.ci_issuers`. */
  provider: string;
  /** `owner/name`; at GitLab also with subgroups. */
  repository: string;
  /** What its jobs may do; `deploy` by default, at most the caller's role, and never `operator`. */
  role?: TokenRole | null;
};

/** One update. */
export type Turn = {
  /** When it was taken, ms since 1970. */
  at_ms: number;
  /** The commands of databases, the most frequent first. */
  commands?: CommandTop[];
  instances: InstanceTop[];
  /** What did not answer this time: nodes for operators, regions for others. */
  missing: Missing[];
  /** Nodes with any role besides control; only for operators. */
  nodes: NodeTop[];
  services: ServiceTop[];
};

/** An app that has never run. It has the later one of its last build and its last deploy, or neither if it has only a source. */
export type UndeployedApp = {
  app: string;
  /** `/v1/jobs/{id}` has its output. */
  build?: JobView | null;
  /** It has failed. */
  deploy?: DeployStatus | null;
};

/** A difference to earlier days. */
export type Unusual = {
  /** The figures of this hour and of earlier days, in a sentence. */
  detail: string;
  kind: UnusualKind;
};

/** How an hour differs. */
export type UnusualKind = "more_requests" | "fewer_requests" | "failures" | "latency";

/** What one app has used on one day. */
export type UsageView = {
  app: string;
  /** CPU time of its instances, jobs and builds. */
  cpu_ms: number;
  /** `YYYY-MM-DD`, in UTC. */
  day: string;
  /** Their resident memory, times how long they had it. */
  memory_byte_seconds: number;
  org: string;
  /** Bytes that edges have received from its clients: bodies, TCP and UDP. */
  received_bytes: number;
  /** HTTP requests at edges. */
  requests: number;
  /** Bytes that edges have sent to them. */
  sent_bytes: number;
  /** The disk space of its volumes, times how long they had it. */
  storage_byte_seconds: number;
};

/** What the value of a field must be. */
export type ValueMatch = boolean | string;

export type VariableTemplate = string;

/** Changes to the variables of an app, which are made together or not at all. */
export type VariablesRequest = {
  /** Whether the app is deployed with them now. Without that, its next deploy applies them. */
  deploy?: boolean;
  /** The text of a dotenv file with further ones. Empty values and the platform's own variables are skipped. */
  dotenv?: string | null;
  /** The services that get those of `set`. Empty: all but the databases. Absent: as before. */
  services?: string[] | null;
  /** The values by the variables' names. */
  set?: Record<string, string>;
  /** The names of the variables to remove. */
  unset?: string[];
};

/** The variables of an app after a change. */
export type VariablesResponse = {
  /** The deploy that applies them. Absent if none was asked for, or if the app does not exist yet. */
  deploy?: Accepted | null;
  variables: SecretView[];
};

/** Where a problem is, and what to do. */
export type Verdict = {
  advice?: string | null;
  /** Null if there is no problem. */
  hop?: Place | null;
  summary: string;
};

/** A folder that stays on its host when the instance is replaced. */
export type Volume = {
  /** Its name, unique in the service. */
  name: VolumeName;
  /** Where a container sees it, absolute; or for another program, the folder of its files that it replaces, relative. */
  path?: string | null;
  /** The most that it may hold. A program that writes more is killed, and does not start until there is room. */
  size_bytes?: number | null;
  /** The volume or folder that it stands for in a Compose file, by which the next deploy of that file recognizes it. Hosts don't get it. */
  source?: string | null;
};

/** A volume in a container. */
export type VolumeMountView = {
  name: string;
  path: string;
  /** The volume or folder that it stands for in a Compose file. */
  source?: string | null;
};

/** The move of one instance's volumes to another host. */
export type VolumeMoveView = {
  asked_ms: number;
  /** `org/app/service`. */
  cluster: string;
  /** Why it has failed or was refused. */
  failure: string;
  /** The two hosts. */
  from: string;
  /** Empty if it was refused. */
  id: string;
  /** The region of the manifest whose instance runs there instead; `null` if the manifest lists that region. */
  manifest_region?: string | null;
  /** From the order to stop until the new instance was healthy; `null` without an instance. */
  pause_ms?: number | null;
  /** The region of `to`. */
  region: string;
  /** What has been sent, over all passes. */
  sent_bytes: number;
  /** `queued`, `copying`, `switching`, `starting` and `done`; or `reverting` and `failed`; or `refused`. */
  state: string;
  to: string;
  /** The size of the files; 0 before the first pass has ended. */
  total_bytes: number;
  /** The id of the volumes, which they keep. */
  volumes: string;
};

export type VolumeName = string;

/** The volumes of one instance. */
export type VolumesView = {
  app: string;
  /** Whether control's newest backup in the bucket is from before the service got them. */
  awaits_control_backup?: boolean;
  /** Why the last attempt to back them up, or to restore them, failed; empty if it did not. */
  backup_failure: string;
  /** When the last backup was made, ms since 1970. */
  backup_ms?: number | null;
  /** Why a backup that is due waits; absent if none does. */
  backup_queued?: string;
  /** When the last attempt to back them up was begun. */
  backup_tried_ms?: number | null;
  /** Why their newest backup may be inconsistent. */
  backup_warning?: string;
  created_ms: number;
  /** Why they are missing, or why no instance will get them; otherwise empty. */
  detail: string;
  host: string;
  /** Whether control has lost contact with their host, which may still run an instance with them. */
  host_lost?: boolean;
  id: string;
  /** The instance that uses them; `null` if there is none. */
  instance?: string | null;
  /** `null` if they were never moved. */
  latest_move?: VolumeMoveView | null;
  /** The region of the manifest for which they stand since a move to another one; otherwise absent. */
  manifest_region?: string | null;
  /** Where their last instance had them; absent unless that was a container with `path`. */
  mounts?: VolumeMountView[];
  org: string;
  region: string;
  /** `null` unless they are a database's, and that attempt has found the files whole. */
  restore_test?: RestoreTest | null;
  service: string;
  /** `used`, `free`, `missing` if their host does not have the data or was removed, `outdated` if they are older than one of their backups, `removing`, `moving`, `restoring` while a backup is written into them, or `replaced` by restored ones. */
  state: string;
  /** Names the volumes that began empty when the service was switched to these, by a restore or `use`. */
  switch_warning?: string;
  /** Why that attempt failed; empty if it did not. */
  verification_failure: string;
  /** When the last attempt to verify their backups was begun. */
  verification_tried_ms?: number | null;
  /** The names of the volumes. */
  volumes: string[];
};

/** An instance that a deploy waits for. */
export type Waiting = {
  /** The instance's id. */
  instance: string;
  /** What its host reports about it. */
  why: string;
};

/** What follows when no instance of a region is healthy. */
export type WhenAllBad = "spill" | "panic" | "fail";

/** The caller's token. */
export type Whoami = {
  /** The only apps that it may touch; empty: all of the organization. */
  apps: string[];
  /** When the token expires, ms since 1970; null if it does not. */
  expires_ms?: number | null;
  /** The id of the member who has signed in; null for other tokens. */
  member?: string | null;
  /** The token's name. */
  name: string;
  /** The organization. */
  org: string;
  role: TokenRole;
  /** The token's id. */
  token: string;
};

/** What the zone above a domain says. */
export type ZoneCheck = {
  /** Whether the domain is delegated to the platform. */
  delegated: boolean;
  domain: string;
  /** The name servers that were found. */
  found: string[];
  /** The one thing to change; null if nothing is wrong. */
  problem?: string | null;
  /** Whether resolvers check its signatures. */
  signed: boolean;
};

/** A delegated domain. */
export type ZoneView = {
  domain: string;
  /** The DS record to set there, so that resolvers check the signatures. */
  ds?: string | null;
  /** The name servers to set where the domain is registered. */
  name_servers: string[];
  /** The records that were set, by name and type. Those of apps are added automatically. */
  records: DnsRecordSet[];
};
