//! What is known about common images.

/// Databases, caches and queues, each with the port that its clients use.
const STORES: &[(&str, u16)] = &[
    ("postgres", 5432),
    ("postgresql", 5432),
    ("postgis", 5432),
    ("pgvector", 5432),
    ("pgautoupgrade", 5432),
    ("timescaledb", 5432),
    ("timescaledb-ha", 5432),
    ("mysql", 3306),
    ("mysql-server", 3306),
    ("mariadb", 3306),
    ("percona", 3306),
    ("mssql-server", 1433),
    ("cockroach", 26257),
    ("mongo", 27017),
    ("mongodb", 27017),
    ("cassandra", 9042),
    ("couchdb", 5984),
    ("neo4j", 7687),
    ("influxdb", 8086),
    ("clickhouse", 8123),
    ("clickhouse-server", 8123),
    ("redis", 6379),
    ("redis-stack", 6379),
    ("redis-stack-server", 6379),
    ("valkey", 6379),
    ("keydb", 6379),
    ("dragonfly", 6379),
    ("memcached", 11211),
    ("etcd", 2379),
    ("zookeeper", 2181),
    ("cp-zookeeper", 2181),
    ("rabbitmq", 5672),
    ("nats", 4222),
    ("kafka", 9092),
    ("cp-kafka", 9092),
    ("redpanda", 9092),
    ("elasticsearch", 9200),
    ("opensearch", 9200),
    ("meilisearch", 7700),
    ("solr", 8983),
    ("qdrant", 6333),
    ("minio", 9000),
];
/// Proxies that configure themselves from Docker, or only get certificates. Edges do their work.
const PROXIES: &[&str] = &[
    "traefik",
    "nginx-proxy",
    "certbot",
    "acme-companion",
    "letsencrypt-nginx-proxy-companion",
    "docker-letsencrypt-nginx-proxy-companion",
    "nginx-proxy-manager",
];

/// The last part of an image's name, without its tag and digest.
fn name(image: &str) -> &str {
    let image = image.split('@').next().unwrap_or_default();
    image.rsplit('/').next().unwrap_or_default().split(':').next().unwrap_or_default()
}

/// The port of a database, cache or queue.
pub(super) fn store_port(image: &str) -> Option<u16> {
    let name = if image.contains("mssql/server") { "mssql-server" } else { name(image) };
    STORES.iter().find(|(known, _)| *known == name).map(|(_, port)| *port)
}

/// The `VOLUME` in which a common image keeps its data.
pub(super) struct DataFolder {
    pub(super) path: &'static str,
    /// False if it depends on a version that the reference does not show.
    pub(super) is_certain: bool,
}

pub(super) fn data_folder(image: &str) -> Option<DataFolder> {
    let tag = image.split('@').next()?.rsplit('/').next()?.split_once(':').map_or("", |(_, tag)| tag);
    let version = tag.rsplit_once("pg").map_or(tag, |(_, version)| version);
    let major: Option<u32> = version.split(|char: char| !char.is_ascii_digit()).next()?.parse().ok();
    let folder = |path| DataFolder { path, is_certain: true };
    Some(match name(image) {
        _ if image.contains("bitnami") => return None,
        "postgres" | "postgis" | "pgvector" | "timescaledb" => match major {
            Some(..18) => folder("/var/lib/postgresql/data"),
            _ => DataFolder {
                is_certain: major.is_some() || !image.contains(['@', '$']),
                ..folder("/var/lib/postgresql")
            },
        },
        "mysql" | "mariadb" => folder("/var/lib/mysql"),
        "mongo" => folder("/data/db"),
        "rabbitmq" => folder("/var/lib/rabbitmq"),
        "redis" | "valkey" => folder("/data"),
        _ => return None,
    })
}

pub(super) fn is_store_port(port: u16) -> bool {
    // Many web servers use MinIO's too.
    port != 9000 && STORES.iter().any(|(_, known)| *known == port)
}

pub(super) fn is_proxy(image: &str) -> bool {
    PROXIES.contains(&name(image))
}

/// The entrypoint of an image that takes a password as an argument, and that can start a shell instead.
pub(super) fn entrypoint(image: &str) -> Option<&'static str> {
    (["redis", "valkey"].contains(&name(image)) && !image.contains("bitnami"))
        .then_some("docker-entrypoint.sh")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_known_by_their_last_part() {
        for image in ["postgres", "docker.io/library/postgres:16-alpine", "pgvector/pgvector@sha256:ab"] {
            assert_eq!(store_port(image), Some(5432), "{image}");
        }
        assert!(is_proxy("traefik:v3"));
        assert_eq!((store_port("ghcr.io/me/postgres-backup:1"), store_port("me/server")), (None, None));
    }
}
