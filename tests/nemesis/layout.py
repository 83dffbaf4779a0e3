"""Five machines in three regions, and the apps on them. The suite's own network is their router."""

GATEWAY, EDGE, THIRD, HOSTS = "fra1-a", "was1-a", "sin1-a", ["fra1-b", "fra1-c"]
ROLES = {GATEWAY: ["gateway"], EDGE: ["edge", "gateway"], THIRD: ["gateway"], **{host: ["host"] for host in HOSTS}}
ADDRESSES = {name: f"10.9.{number}.2" for number, name in enumerate(ROLES)}
ZONE = "apps.example.com"
DOMAIN = f"load.{ZONE}"
# The services of the app `load` that always have one instance.
SERVICES = ["web", "slow", "singleton", "db"]
HTTP_PORT, POSTGRES_PORT = 80, 5432

MANIFEST = """manifest = 1
app = "load"
regions.fra = {{ min = 1, max = 1 }}
host = [{{ https = "optional" }}]
[service.web]
run = ["python3", "app.py", "web", "{folder}"]
files = ["app.py"]
public = true
# No stream delays its drain, so it gets SIGTERM as soon as control gives it up.
[service.slow]
run = ["python3", "app.py", "web", "{folder}"]
files = ["app.py"]
env.START_S = "4"
[service.singleton]
run = ["python3", "app.py", "singleton", "{folder}"]
files = ["app.py"]
port = false
release.strategy = "immediate"
[service.cron]
run = ["sh", "-c", "echo $$(date +%s) $$ATOLL_INSTANCE >>{folder}/cron.ledger"]
files = []
schedule = "* * * * *"
"""
DATABASE_MANIFEST = """[service.db]
run = ["sh", "postgres.sh", "{folder}"]
files = ["postgres.sh"]
protocol = "postgres"
volume = [{{ name = "data" }}]
# Only on request: a step of the clock would start one.
backup = false
[[tcp]]
listen = 5432
to = "db"
"""
