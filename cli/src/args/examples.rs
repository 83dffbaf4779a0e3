//! What `--help` shows at its end: examples that work as they stand.

mod platform;

pub(super) use platform::*;

pub(super) const ALL: &str = "\
Learn more:
  atoll help commands    describe all commands
  atoll help COMMAND     show a command's options and examples
  atoll help CODE        explain a reason code, such as no-instance

Exit codes: 0 done, 1 failed, 2 wrong usage or manifest, 3 deploy failed and rolled back,
4 deploy failed and not rolled back, 5 timed out, 6 control unreachable,
7 not authorized, 130 interrupted.";

pub(super) const DEV: &str = "\
Examples:
  atoll dev --demo                            deploy the example app too; Ctrl-C stops everything
  atoll dev --wan                             see requests go to the nearest region
  atoll dev --data /tmp/a --regions fra \\
    --https-port 0 --http-port 0 --no-context run a second platform beside the first

When the platform works, `atoll dev` prints `ready` on stdout and writes addresses, pids and the API
token to DIR/dev.json.";

pub(super) const CACHE: &str = "\
Examples:
  atoll cache purge --app shop --tag product-42
  atoll cache purge --app shop --url https://shop.example.com/p?x=1
  atoll cache purge --app shop --prefix /p/ --soft    revalidate before the next use
  atoll cache purge --app shop --all
  atoll cache stats                                   show hits and misses at each edge
  atoll cache explain https://shop.example.com/p      show what each edge would do, and why";

pub(super) const CACHE_STATS: &str = "\
Examples:
  atoll cache stats
  atoll cache stats --app shop
  atoll cache stats -o json | jq .total.hit_ratio

Each edge counts from its last start. OTHER counts requests that were neither hits nor misses: responses
that may not be stored, revalidated responses, requests that shared another one's response, and requests
that bypassed the cache. `-o json` lists each separately. Only operators see the last column, what the
whole edge stores.";

pub(super) const CACHE_EXPLAIN: &str = "\
Examples:
  atoll cache explain https://shop.example.com/p?x=1
  atoll cache explain https://shop.example.com/ -H 'Accept-Language: de' -H 'Cache-Control: no-cache'
  atoll cache explain https://shop.localhost:8443/p   include the port if clients use one

Each edge says what it would do with such a GET request now. Nothing is fetched or changed. The port is
part of the cache key.";

pub(super) const DEPLOY: &str = "\
Examples:
  atoll deploy                  deploy the app in ./atoll.toml; print its URLs once every edge serves it
  atoll deploy -f shop/atoll.toml --no-wait
  atoll deploy -f compose.yaml  deploy a Compose file as it is
  atoll deploy --dry-run        show what would change, like `atoll plan`
  atoll deploy --service web    deploy one service; leave the others as they are
  atoll deploy --revision 3 shop/web       run revision 3 of one service again (see `atoll revisions shop`)
  atoll deploy --revision previous shop    undo the last change
  atoll deploy --cancel         cancel the running deploy; what ran before it keeps running
  atoll deploy --preview pr-12 --ttl 3d    a copy beside the app, which goes by itself
  atoll deploy --preview pr-12 --from-backup    the same with the data of the app's latest backups

A deploy leaves unchanged services alone; `atoll restart` restarts them. A new deploy replaces one that
is still running.

The files that a service lists under `files` are uploaded first, if the platform doesn't have them.
Ctrl-C detaches; the deploy continues. Exit codes: 2 the manifest is invalid, 3 the deploy failed and
what ran before still runs, 4 the deploy failed and what ran before no longer runs completely, 5 timed out.";

pub(super) const DELETE: &str = "\
Examples:
  atoll delete shop             drain and stop its instances, and free its names
  atoll delete shop --yes       don't ask for confirmation

On a terminal, `atoll delete` asks for confirmation. Elsewhere it doesn't ask, but needs the app's name
or --yes.";

pub(super) const LAUNCH: &str = "\
Examples:
  atoll launch                  show what is in this folder, offer its databases, and deploy it
  atoll launch shop --yes       name the app `shop`, and ask nothing
  atoll launch -e TZ=UTC        set a variable before the first deploy
  atoll launch -y -o json       print the finished deploy as JSON

`atoll launch --yes` does what `atoll init` and `atoll deploy` do. If the folder has an atoll.toml, it deploys
that. docs/guides/apps/launch.md says what is detected.";

pub(super) const CONVERT: &str = "\
Examples:
  atoll convert                       change ./atoll.toml; the next deploy applies it
  atoll convert -f shop/atoll.toml    change another manifest";

pub(super) const INIT: &str = "\
Examples:
  atoll init                    name the app after this folder
  atoll init shop               name the app `shop`
  atoll init --dockerfile       also write a Dockerfile, and build with it
  atoll init -o json            print what was found and written

`atoll init` recognizes a Dockerfile, a Procfile, Python, Node, Go, Rust, Ruby, PHP, Java and static files, and
says what it found. It adds the databases that the app has drivers for. If the folder has a fly.toml or
koyeb.yaml, it imports that, as `atoll import` does. It never overwrites a file.
docs/reference/manifest.md lists all keys of atoll.toml.";

pub(super) const IMPORT: &str = "\
Examples:
  atoll import                  import the fly.toml, koyeb.yaml, Procfile or compose.yaml in this folder
  atoll import compose.yaml --app shop
  atoll import fly.toml --file - | less     print the manifest instead of writing it
  atoll import prod.yml --format compose -o json | jq .notes

What has no counterpart in Atoll is listed with its line in the source, and in comments of the manifest.
Lines that begin with `# TODO` need you. Values that look like secrets are not copied. docs/tutorial/import.md tells
what becomes of each part.";

pub(super) const OPEN: &str = "\
Examples:
  atoll open                    open the app in ./atoll.toml
  atoll open shop

The URL is printed too. Without a desktop, it is only printed.";

pub(super) const DASHBOARD: &str = "\
Examples:
  atoll dashboard
  atoll dashboard shop                     begin at this app
  atoll dashboard --no-open --port 7000    on a server, for ssh -L 7000:127.0.0.1:7000

The page works as long as this command runs, with the rights of the context's token. The token itself
never reaches the browser.";

pub(super) const ROLLBACK: &str = "\
Examples:
  atoll rollback                restore the app in ./atoll.toml as it was before its last deploy
  atoll rollback --dry-run      show what that would change
  atoll rollback shop/web       roll back one service; routes and other services stay
  atoll rollback shop/web --revision 3

A rollback restores code, environment, routes, cache rules and protections, and skips deploys that were
rolled back. Secrets and data stay as they are. It has the exit codes of a deploy.";

pub(super) const PLAN: &str = "\
Examples:
  atoll plan
  atoll plan --exit-code -o json > plan.json   exit with code 10 if there are changes, for scripts";

pub(super) const STATUS: &str = "\
Examples:
  atoll status                  show the app in ./atoll.toml, or all apps if there is no such file
  atoll status shop
  atoll status shop -o json";

pub(super) const INSTANCES: &str = "\
Examples:
  atoll instances shop
  atoll instances -o wide       show every column and full ids
  atoll instances -o json       include pids, ports and sidecars";

pub(super) const SCALE: &str = "\
Examples:
  atoll scale shop/web fra=3 was=1
  atoll scale shop/web fra=min  go back to the manifest's number
  atoll scale shop/web          show the current numbers and their limits
  atoll scale web fra=3         scale a service of the app in ./atoll.toml

The number survives deploys as long as the manifest's min and max allow it. Running instances are not
restarted. Exit codes are those of `atoll deploy`: 3 means that new instances failed and the old number
applies again.";

pub(super) const RESTART: &str = "\
Examples:
  atoll restart shop/web
  atoll restart shop            restart every service of the app

Each old instance stops once a new one is healthy. The revision stays the same. Exit codes are those of
`atoll deploy`.";

pub(super) const REVISIONS: &str = "\
Examples:
  atoll revisions shop
  atoll deploy --revision 3 shop/web    run one of them again

States: running; previous (can run again); failed. The platform keeps the newest ten revisions of each
service, and those that run. CHANGED shows the difference to the revision before.";

pub(super) const DOMAINS: &str = "\
Examples:
  atoll domains
  atoll domains add www.example.com --app shop
  atoll domains add '*.example.com' --app shop --service web
  atoll domains check www.example.com
  atoll domains add www.example.com --app shop --cert fullchain.pem --key privkey.pem
  atoll domains remove www.example.com

`add` prints the DNS records to set, then waits until every edge serves the domain; Ctrl-C leaves it to
the platform. Without --cert the platform gets the certificate and renews it. To replace an uploaded one,
add the domain again; open connections stay open. The file starts with the domain's certificate, followed
by its issuers'. Keys can be RSA, ECDSA or Ed25519, without a passphrase.";

pub(super) const DNS: &str = "\
Examples:
  atoll dns add example.com
  atoll dns records example.com import example.com.zone
  atoll dns records example.com set @ MX '10 mail.example.net'
  atoll dns records example.com set www A 192.0.2.1 192.0.2.2 --ttl 60
  atoll dns records example.com
  atoll dns check example.com

`add` shows the name servers to set where the domain is registered. The records of apps are added automatically:
`atoll domains add www.example.com --app shop` needs no record then.";

pub(super) const ROUTES: &str = "\
Examples:
  atoll routes
  atoll routes list shop -o json
  atoll routes test routes.txt              check the manifest in this folder before a deploy
  atoll routes test routes.txt --deployed   check what is deployed

A line of the file is a request and its target:
  GET  /blog/a               -> 308 https://blog.example.com/a
  GET  /  [Cookie: team=qa]  -> web (version = v11)";

pub(super) const EXPLAIN: &str = "\
Examples:
  atoll explain https://shop.example.com/api/items
  atoll explain https://shop.example.com/ -H 'Cookie: team=qa' --client 192.0.2.7
  atoll explain https://shop.localhost:8443/ -X POST --edge fra1-edge
  atoll explain 5f2b6c0e9d1a4b7c8e3f0a1b2c3d4e5f    what became of the request with this X-Request-Id
  atoll explain --app shop                          where its latest requests fail or are slow
  atoll explain --region fra                        the same for a region";

pub(super) const ENDPOINTS: &str = "\
Examples:
  atoll endpoints shop
  atoll endpoints shop --service api --from web     one edge of the service graph
  atoll endpoints shop --openapi

Times are to the response's head, as the caller sees them. `-o json` has their distribution.";

pub(super) const GRAPH: &str = "\
Examples:
  atoll graph
  atoll graph shop
  atoll graph shop -o json | jq '.connections[] | select(.refused > 0)'
  atoll graph --dot | dot -Tsvg > graph.svg

Request rates are those of the last ten seconds. Connections and bytes are totals since the start of
the previous hour, as the caller sees them.";

pub(super) const POLICY: &str = "\
Examples:
  atoll policy suggest shop
  atoll policy suggest shop --hours 24

Review the lines and copy them into atoll.toml. `atoll plan` then lists the recent calls that they
would have refused.";

pub(super) const CERTS: &str = "\
Examples:
  atoll certs
  atoll certs list shop
  atoll certs -o json | jq '.[] | select(.state != \"valid\")'";

pub(super) const EVENTS: &str = "\
Examples:
  atoll events                  show the latest events of this folder's app
  atoll events shop/web --since 12h
  atoll events shop --json";

pub(super) const HISTORY: &str = "\
Examples:
  atoll history                 show the last hour of this folder's app
  atoll history shop/web --since 12h --by region
  atoll history shop --since 30d --step 1d --csv";

pub(super) const LOGS: &str = "\
Examples:
  atoll logs shop               show the last lines of every instance, sorted by time
  atoll logs shop/web -f        follow one service, across deploys too
  atoll logs shop/web --region fra -n 20
  atoll logs shop --since 10m --grep timeout
  atoll logs shop --previous    show the instances that were replaced
  atoll logs i-01m7y7j0mm       show one instance, by the beginning of its id
  atoll logs shop -f -o json | jq -r .line

With `-o json` each line is a JSON object. A line's time is when the host read it: late by up to 250 ms or
1/256 of the line's age. Exit codes: 130 after Ctrl-C, 0 after a closed pipe, 1 if some instances could not
be read.";

pub(super) const TOP: &str = "\
Examples:
  atoll top                     show all apps, updated every second; q or Ctrl-C quits
  atoll top shop --instances
  atoll top --once -o json | jq '.services[] | {service, region, requests_per_s}'

In a pipe, `atoll top` prints one table per interval, or one object with `-o json`.

Gateways count the requests; calls that go directly from one sidecar to another are not included. Errors
are responses with status 500 or above. P50 and P99 are the times until the gateway has the response's
headers, accurate to 19 %. `-` means not measured. Only operators see nodes.";

pub(super) const COMPLETIONS: &str = "\
Examples:
  atoll completions bash > /etc/bash_completion.d/atoll
  atoll completions zsh > ~/.zfunc/_atoll
  atoll completions fish > ~/.config/fish/completions/atoll.fish

Names of apps, services and regions are completed too; the platform is asked for them.";

pub(super) const API_TOKENS: &str = "\
Examples:
  atoll tokens api create ci --role deploy --ttl 90d > token
  atoll tokens api create alice@acme --role admin --org acme
  atoll tokens api list
  atoll tokens api revoke 5d41402abc4b2a76

Roles, each including the one before:
  read       see what the organization has
  deploy     change what runs
  admin      create and revoke the organization's tokens, and read its audit log
  operator   run the platform: nodes, certificates, organizations";

pub(super) const ADDRESSES: &str = "\
Examples:
  atoll addresses deny 203.0.113.0/24 --for 1h
  atoll addresses deny as:64496 --platform      for all organizations
  atoll addresses remove deny 203.0.113.0/24
  atoll addresses add office 198.51.100.0/24    for `allow = [\"office\"]` in atoll.toml
  atoll addresses add tor --from exits.txt --for 1d
  atoll addresses list office";

pub(super) const PROTECTION: &str = "\
Examples:
  atoll protection shop           counts by rule, and the latest requests that each objects to
  atoll protection shop -o json   the same for each edge, with the requests' ids";

pub(super) const LOGIN: &str = "\
Examples:
  atoll login https://atoll.example.com            sign in with a browser
  atoll login https://atoll.example.com --device   on a machine without one
  atoll login https://192.0.2.1:7400 --ca roots.pem --org acme
  atoll login LINK --context prod                  use an invitation, and name the context
  atoll login                                      sign in again";

pub(super) const INVITE: &str = "\
Examples:
  atoll invite ann@example.com --role deploy
  atoll invite bob@example.com --role admin --org acme --ttl 1h

The link works once. Invite a member again for another machine, or to give another role.";

pub(super) const MEMBERS: &str = "\
Examples:
  atoll members
  atoll members --org acme
  atoll members remove ann@example.com
  atoll members unblock ann@example.com";

pub(super) const USAGE: &str = "\
Examples:
  atoll usage                                 each app, this month
  atoll usage shop --by day --from 2026-01-15
  atoll usage --all-orgs --by org --month 2026-01 --csv > january.csv";

pub(super) const AUDIT: &str = "\
Examples:
  atoll audit                   show the latest 50 changes
  atoll audit --since 2h --app shop
  atoll audit --all -o json > audit.json";

pub(super) const CONTEXT: &str = "\
Examples:
  atoll context list
  atoll context add prod --api https://control.example:7400 --ca root.pem --token-file token
  atoll context use prod
  atoll context set prod --api https://198.51.100.20:7400
  atoll --context dev status    use another context for one command";

pub(super) const HELP: &str = "\
Examples:
  atoll help deploy
  atoll help no-instance        explain this code of a `Proxy-Status` header, and what to do about it
  atoll help codes              list all codes";

pub(super) const RELEASE: &str = "\
Examples:
  atoll release status shop
  atoll release pause shop/web
  atoll release promote               in the folder of the app's atoll.toml
  atoll release abort shop/web";

pub(super) const ENV: &str = "\
Examples:
  atoll env set LOG_LEVEL=debug            in the folder of the app's atoll.toml
  atoll env set SMTP_PASSWORD --app shop   asks for the value, and does not show it
  atoll env import .env.production
  atoll env unset LOG_LEVEL

They override the manifest's variables, and are stored as secrets. `atoll exec -- env` shows what an instance has.";

pub(super) const SECRETS: &str = "\
Examples:
  atoll secrets set DB_URL --app shop      asks for the value, and does not show it
  atoll secrets set SMTP_KEY < key.txt     for all apps of the organization
  pass show shop/db | atoll secrets set DB_URL --app shop
  atoll secrets list --all
  atoll secrets remove DB_URL --app shop

In atoll.toml, a service gets it with `env = { DB_URL = { secret = \"DB_URL\" } }`";

pub(super) const SECRETS_IMPORT: &str = "\
Examples:
  atoll secrets import .env --app shop
  sops decrypt prod.env | atoll secrets import - --app shop

Nothing in the file is expanded. If a line is wrong, nothing is set.";

pub(super) const RUN: &str = "\
Examples:
  atoll run shop/web -- ./migrate --all
  atoll run shop/web --region fra -- sh -c 'ls | wc -l'
  atoll run shop/report                  runs a scheduled job now

It shows the output, and exits with the command's status.";

pub(super) const CI: &str = "\
Examples:
  atoll ci trust github acme/shop --branch main --app shop
  atoll ci trust gitlab acme/web/shop --branch main
  atoll ci list

In the job, set ATOLL_API to the platform's address, ATOLL_CA to the file with its CA, and ATOLL_ORG to your
organization if it is not `default`. On GitHub the job needs `permissions: id-token: write`. On GitLab it needs an
`id_tokens` variable ATOLL_ID_TOKEN whose `aud` is the host in ATOLL_API. `atoll deploy` then gets a token by itself,
which is valid for 15 minutes. docs/guides/apps/ci-and-git.md has a workflow to copy.";

pub(super) const ADD: &str = "\
Examples:
  atoll add postgres                             the service `db`, and DATABASE_URL for the other services
  atoll add redis                                the service `cache`, and REDIS_URL
  atoll add mysql --name legacy --variable LEGACY_DSN --for worker
  atoll add postgres --image pgvector/pgvector:pg17 --region was

It only changes the manifest; `atoll deploy` starts the database.";

pub(super) const DB: &str = "\
Examples:
  atoll db status db
  atoll db import db latest.dump                 a dump of pg_dump or mysqldump, or a snapshot of Redis
  atoll db import db postgres://ann:secret@db.example.com/shop
  atoll db upgrade db                            after you have raised `version` in atoll.toml
  atoll db export shop/db
  atoll db export db shop.sql";

pub(super) const CONNECT: &str = "\
Examples:
  atoll connect db                               a database of the app in ./atoll.toml
  atoll connect shop/db -- -c 'select count(*) from orders'
  atoll connect db < schema.sql
  atoll connect cache -- get visits

The client runs beside the database, so this machine needs neither it nor the password. It exits with the client's
status. The arguments are in the audit log; standard input is not.";

pub(super) const EXEC: &str = "\
Examples:
  atoll exec shop/web                            a shell beside a healthy instance
  atoll exec shop/web -- env
  atoll exec shop/db -- pg_dump shop > shop.sql
  atoll exec shop/web --instance i-01h5k2v8x3 -- top

It exits with the command's status. The command ends when `atoll exec` does; `atoll run` starts one that goes on by
itself. Commands are in the audit log, with their words.";

pub(super) const FORWARD: &str = "\
Examples:
  atoll forward shop/db 5432                     then: psql -h 127.0.0.1
  atoll forward shop/cache 16379:6379            then: redis-cli -p 16379
  atoll forward shop/web                         picks a free port, and prints the address

It carries TCP connections to a port of the instance, until Ctrl-C.";

pub(super) const DOCTOR: &str = "\
Examples:
  atoll doctor                          the selected platform; without one, this machine
  atoll doctor --dev                    can `atoll dev` run here?
  atoll doctor --dev --https-port 9443
  atoll doctor --self-test              also deploy a tiny app in each region
  atoll doctor -o json

An operator's token checks all nodes and apps; other tokens check their own apps. Warnings exit
with 0, errors with 1, an unreachable control with 6, and a refused token with 7.";

pub(super) const JOBS: &str = "\
Examples:
  atoll jobs list shop
  atoll jobs show i-01h5k2v8x3
  atoll jobs stop i-01h5k2v8x3";

pub(super) const VOLUMES: &str = "\
Examples:
  atoll volumes
  atoll volumes shop
  atoll volumes add media              keeps that folder, with the files that it has
  atoll volumes retained               lists the data that instances have left outside of volumes
  atoll volumes download o-01k5xj4q0n7m2c9d8e6f3a1b4g
  atoll volumes use o-01k5xj4q0n       takes back what a restored backup has replaced
  atoll volumes move o-01k5xj4q0n      to another host of the region, with a short pause
  atoll volumes move o-01k5xj4q0n --to was1-host
  atoll volumes remove o-01k5xj4q0n    removes the data for good

A service gets a volume with `[[service.NAME.volume]]` in atoll.toml.";

pub(super) const BACKUPS: &str = "\
Examples:
  atoll backups shop
  atoll backups create shop/db
  atoll backups verify shop/db
  atoll backups download 4f1c09ab
  atoll backups restore 4f1c09ab
  atoll backups restore 4f1c09ab --to was
  atoll backups remove o-01k5xj4q0n    removes all backups of these volumes";

pub(super) const REMOTE: &str = "\
Examples:
  atoll remote                         once, in the repository
  git push atoll main                  deploys the app
  git push atoll new-cart              deploys the branch as a preview

The platform's operator has to turn this on.";

pub(super) const SOURCE: &str = "\
Examples:
  atoll source set https://github.com/acme/shop.git --app shop
  atoll source set --image nginx --port 80 --app site
  atoll source deploy --app shop       deploys the newest commit
  atoll source --app shop              shows the webhook, which deploys each push

The platform's operator has to turn this on.";

pub(super) const SCHEMA: &str = "\
Examples:
  atoll schema > atoll.schema.json

Then make `#:schema ./atoll.schema.json` the first line of atoll.toml.";

pub(super) const MCP: &str = "\
Examples:
  atoll mcp                            read-only tools: status, logs, explain, plan, doctor and others
  atoll mcp --context prod -a shop     for this platform, with this app as the default
  atoll mcp --allow-write

An agent's program starts it. The tools act with the context's token.";
