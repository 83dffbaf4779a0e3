//! `atoll dns …`

use super::{api, api_to_change};
use crate::api::{Api, encode};
use crate::args::{DnsArgs, DnsCommand, Global, RecordsArgs, RecordsCommand};
use crate::failure::{self, Exit, Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_api_types::decode;
use atoll_api_types::domains::{ZoneCheck, ZoneView};
use atoll_os::text;
use http::Method;
use serde_json::{Value, json};
use std::path::Path;

/// Maximum size of a zone file.
const FILE_BYTES_MAX: u64 = 1 << 20;

pub(super) async fn run(args: DnsArgs, global: &Global) -> Outcome {
    match args.command {
        None | Some(DnsCommand::List) => list(global).await,
        Some(DnsCommand::Add { domain }) => add(&domain, global).await,
        Some(DnsCommand::Check { domain }) => check(&domain, global).await,
        Some(DnsCommand::Records(args)) => records(args, global).await,
        Some(DnsCommand::Remove { domain, yes }) => remove(&domain, yes, global).await,
    }
}

fn path(domain: &str) -> String {
    format!("/v1/dns/{}", encode(domain))
}

async fn list(global: &Global) -> Outcome {
    let mut rows = api(global)?.list("/v1/dns").await?;
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
        return Ok(());
    }
    for row in &mut rows {
        row["sets"] = decode::<ZoneView>(row)?.records.len().into();
    }
    out::table(
        &[Column("DOMAIN", "domain"), Column("RECORDS", "sets"), Column("NAME SERVERS", "name_servers")],
        &rows,
        "no domain is delegated to the platform; `atoll dns add example.com` begins it",
    );
    Ok(())
}

async fn add(domain: &str, global: &Global) -> Outcome {
    let response = api_to_change(global)?.change(Method::PUT, &path(domain), None).await?;
    let zone: ZoneView = decode(&response)?;
    let name = out::cell(&zone.domain);
    out::note(&format!("the platform answers for {name}; at your registrar, set these name servers:"));
    if global.output == Format::Json {
        out::json(&response);
        return Ok(());
    }
    zone.name_servers.iter().for_each(|server| out::data(&out::cell(server)));
    if let Some(ds) = &zone.ds {
        out::note(&format!(
            "then this DS record, so that resolvers check the signatures:\n  {}",
            out::harmless(ds)
        ));
    }
    out::note(&format!("`atoll dns check {name}` shows what is missing"));
    Ok(())
}

async fn check(domain: &str, global: &Global) -> Outcome {
    let response = api(global)?.get(&format!("{}/check", path(domain))).await?;
    let found: ZoneCheck = decode(&response)?;
    let problem = found.problem.as_deref().map(out::harmless);
    if global.output == Format::Json {
        out::json(&response);
        return problem.map_or(Ok(()), |_| Err(Failure::silent(Exit::Failed)));
    }
    if let Some(problem) = problem {
        return Err(Failure::failed(problem).fix("change that at the domain's DNS provider or registrar, and check again when the old records have expired"));
    }
    let name = out::cell(&found.domain);
    let signed = if found.signed { "resolvers check its signatures" } else { "it has no DS record yet" };
    out::data(&format!("{name} is delegated to the platform; {signed}"));
    Ok(())
}

async fn remove(domain: &str, yes: bool, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    let zone: ZoneView = api.get_as(&path(domain)).await?;
    let (name, sets) = (out::cell(&zone.domain), zone.records.len());
    if sets > 0 && !yes {
        return Err(Failure::usage(format!(
            "{name} has records of {sets} names and types that would be deleted"
        ))
        .fix(format!("`atoll dns records {name} -o json` saves them; `--yes` deletes them")));
    }
    let answer = api.change(Method::DELETE, &path(domain), None).await?;
    out::note(&format!("removed {name}; the name servers stop answering for it"));
    if global.output == Format::Json {
        out::json(&answer);
    }
    Ok(())
}

async fn records(args: RecordsArgs, global: &Global) -> Outcome {
    let RecordsArgs { domain, command } = args;
    let set_path =
        |name: &str, kind: &str| format!("{}/records/{}/{}", path(&domain), encode(name), encode(kind));
    let zone = match command {
        None | Some(RecordsCommand::List) => api(global)?.get(&path(&domain)).await?,
        Some(RecordsCommand::Set { name, kind, values, ttl }) => {
            let body = json!({ "values": values, "ttl_s": ttl });
            api_to_change(global)?.change(Method::PUT, &set_path(&name, &kind), Some(&body)).await?
        }
        Some(RecordsCommand::Remove { name, kind }) => {
            api_to_change(global)?.change(Method::DELETE, &set_path(&name, &kind), None).await?
        }
        Some(RecordsCommand::Import { file }) => import(&api_to_change(global)?, &domain, &file).await?,
    };
    show(&zone, global)
}

fn show(zone: &Value, global: &Global) -> Outcome {
    if global.output == Format::Json {
        out::json(&Value::Array(zone["records"].as_array().cloned().unwrap_or_default()));
        return Ok(());
    }
    let zone: ZoneView = decode(zone)?;
    let rows = zone.records.iter().flat_map(|set| {
        set.values
            .iter()
            .map(|value| json!({ "name": set.name, "type": set.kind, "ttl_s": set.ttl_s, "value": value }))
    });
    out::table(
        &[Column("NAME", "name"), Column("TYPE", "type"), Column("TTL", "ttl_s"), Column("VALUE", "value")],
        &rows.collect::<Vec<_>>(),
        "no records were set; those of apps are added automatically",
    );
    Ok(())
}

async fn import(api: &Api, domain: &str, file: &Path) -> Outcome<Value> {
    let read = match file.to_str() {
        Some("-") => text::read(std::io::stdin(), FILE_BYTES_MAX),
        _ => text::read_file(file, FILE_BYTES_MAX),
    };
    let text = read.map_err(|error| Failure {
        exit: Exit::Usage,
        ..failure::io(format!("cannot read {}", file.display()), &error)
    })?;
    let name = domain.trim_end_matches('.').to_ascii_lowercase();
    let found = atoll_dns_records::zone_file::read(&name, &text).map_err(|why| {
        Failure::usage(format!("{} is no zone file: {}", file.display(), out::harmless(&why)))
    })?;
    let mut zone = api.get(&path(domain)).await?;
    for (done, set) in found.sets.iter().enumerate() {
        let place = format!("{}/records/{}/{}", path(domain), encode(&set.name), encode(&set.kind));
        let body = json!({ "values": set.values, "ttl_s": set.ttl_s });
        zone = api.change(Method::PUT, &place, Some(&body)).await.map_err(|failure| {
            failure.details([format!(
                "{} {}: {done} of {} were set before it",
                set.name,
                set.kind,
                found.sets.len()
            )])
        })?;
    }
    out::note(&format!("set the records of {} names and types", found.sets.len()));
    found.warnings.iter().for_each(|warning| out::note(&format!("warning: {}", out::harmless(warning))));
    if !found.skipped.is_empty() {
        let skipped = out::harmless(&found.skipped.join(", "));
        out::note(&format!("left out, since the platform makes them or can't: {skipped}"));
    }
    Ok(zone)
}
