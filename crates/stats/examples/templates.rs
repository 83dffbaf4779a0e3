//! Prints the templates that an edge finds in an access log in Common Log Format, which it reads from stdin.
#![allow(clippy::print_stdout, reason = "a report")]

use atoll_stats::{CountedRequest, Table, Tally};
use std::io::BufRead;
use std::time::Duration;

fn parse(line: &str) -> Option<CountedRequest<'_>> {
    let (request, rest) = line.split_once("] \"")?.1.split_once("\" ")?;
    let mut words = request.split([' ', '?']);
    let (method, path, status) = (words.next()?, words.next()?, rest.get(..3)?.parse().ok()?);
    Some(CountedRequest {
        cluster: "",
        region: "",
        route: "",
        method,
        path,
        status,
        is_from_app: true,
        is_cache_hit: false,
        is_edge_error: false,
        track: None,
        took: Duration::ZERO,
    })
}

fn main() {
    let mut table = Table::new(32_768);
    for line in std::io::stdin().lock().split(b'\n').map_while(Result::ok) {
        if let Some(request) = parse(&String::from_utf8_lossy(&line)) {
            table.count(&request);
        }
    }
    for endpoint in table.take(0).into_iter().flat_map(|link| link.endpoints) {
        println!("{:>9} {} {}", Tally::from(endpoint.tally).requests(), endpoint.method, endpoint.path);
    }
}
