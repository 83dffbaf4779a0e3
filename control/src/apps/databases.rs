//! Recognizes the services that are known databases.

use atoll_model::{Protocol, ServiceSpec};

/// The label of `atoll add`. Other programs might send mail or join a cluster with a copy of their data.
pub(super) const DATABASE_LABEL: &str = "database";
/// MySQL, PostgreSQL, RabbitMQ, Redis and MongoDB.
const DATABASE_PORTS: [u16; 5] = [3306, 5432, 5672, 6379, 27017];

/// Whether it is from `atoll add`, or has a database's port. A volume and TCP are no sign: php-fpm has both.
pub(super) fn is_stock_database(spec: &ServiceSpec) -> bool {
    spec.labels.contains_key(DATABASE_LABEL)
        || spec.protocol == Protocol::Tcp
            && spec.fixed_port().is_some_and(|port| DATABASE_PORTS.contains(&port))
}
