//! `atoll addresses …`

use super::access::{answer, show};
use super::{api, api_to_change};
use crate::args::{AddedArgs, AddressesArgs, AddressesCommand, EntriesArgs, Global};
use crate::failure::{Failure, Outcome, io};
use crate::out::{self, Column};
use atoll_api_types::decode;
use atoll_api_types::protection::AddressListView;
use atoll_model::tag::{ALLOW_LIST, DENY_LIST};
use atoll_routing::addresses::{Entry, Key, NEVER, merge};
use http::Method;
use serde_json::{Value, json};
use std::io::Read;
use std::path::Path;
use std::time::{Duration, Instant};

/// As many entries as control takes in one request.
const AT_ONCE: usize = 20_000;
const FILE_BYTES_MAX: u64 = 256 << 20;

pub(super) async fn run(args: AddressesArgs, global: &Global) -> Outcome {
    let query = if args.platform { "?platform=true" } else { "" };
    let path = |list: &str| format!("/v1/addresses/{list}{query}");
    let add = async |list: &str, AddedArgs { entries, for_ms }| {
        edit(&path(list), "add", json!({ "for_ms": for_ms }), &entries, global).await
    };
    match args.command.unwrap_or(AddressesCommand::List { list: None }) {
        AddressesCommand::List { list: None } => {
            let rows = api(global)?.list(&format!("/v1/addresses{query}")).await?;
            let none = "no lists; `atoll addresses deny NETWORK` begins one";
            show(rows, &[Column("LIST", "name"), Column("ENTRIES", "entries")], none, global);
        }
        AddressesCommand::List { list: Some(list) } => {
            let rows = api(global)?.list(&path(list.as_str())).await?;
            show(
                rows,
                &[Column("ENTRY", "entry"), Column("EXPIRES IN", "expires_ms")],
                "the list is empty",
                global,
            );
        }
        AddressesCommand::Deny(AddedArgs { entries, .. })
        | AddressesCommand::Allow(AddedArgs { entries, .. })
        | AddressesCommand::Remove { entries, .. }
            if entries.entries.is_empty() && entries.from.is_none() =>
        {
            return Err(Failure::usage("which addresses?")
                .fix("name some, such as 203.0.113.0/24, or a file with `--from`"));
        }
        AddressesCommand::Deny(added) => add(DENY_LIST, added).await?,
        AddressesCommand::Allow(added) => add(ALLOW_LIST, added).await?,
        AddressesCommand::Add { list, added } => add(list.as_str(), added).await?,
        AddressesCommand::Remove { list, entries } => {
            edit(&path(list.as_str()), "remove", json!({}), &entries, global).await?
        }
        AddressesCommand::Delete { list } => {
            let deleted = api_to_change(global)?.change(Method::DELETE, &path(list.as_str()), None).await?;
            answer(&deleted, global, &format!("deleted the list {list}"));
        }
    }
    Ok(())
}

/// Sends the entries as the member `verb` of `body`, in as many requests as they need.
async fn edit(path: &str, verb: &str, mut body: Value, given: &EntriesArgs, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    // In the list's order, each request changes few of its records.
    let entries = merge(read(given)?, &[], 0);
    let (mut list, mut change, mut told) = (Value::Null, 0, Instant::now());
    for done in (0..entries.len().max(1)).step_by(AT_ONCE) {
        if told.elapsed() > Duration::from_secs(1) {
            out::note(&format!("{done} of {} entries", entries.len()));
            told = Instant::now();
        }
        body[verb] =
            entries[done..].iter().take(AT_ONCE).filter_map(|(key, _)| key.tag()).map(String::from).collect();
        let so_far = (done > 0).then(|| {
            format!("{done} of {} entries are done; it is safe to run the command again", entries.len())
        });
        list =
            api.change(Method::POST, path, Some(&body)).await.map_err(|failure| failure.details(so_far))?;
        change += decode::<AddressListView>(&list)?.change.unwrap_or(0);
    }
    list["change"] = change.into();
    let AddressListView { name, entries, warning, .. } = decode(&list)?;
    answer(&list, global, &format!("entries in the list {}: {entries} ({change:+})", out::cell(&name)));
    match (verb, warning.as_deref()) {
        ("remove", _) if change == 0 => {
            out::note("the list has no such entry; a network is removed as it was added, not in parts")
        }
        ("add", Some(warning)) => out::note(&format!("warning: {}", out::harmless(warning))),
        _ => {}
    }
    Ok(())
}

/// Reads all entries before any is sent.
fn read(given: &EntriesArgs) -> Outcome<Vec<Entry>> {
    let named = given.entries.iter().flat_map(|words| words.split(',')).filter(|word| !word.is_empty());
    let mut entries = named.map(entry).collect::<Result<Vec<_>, _>>().map_err(Failure::usage)?;
    if let Some(path) = &given.from {
        let text = read_file(path).map_err(|error| io(format!("cannot read {}", path.display()), &error))?;
        let wrong = |(line, why)| Failure::usage(why).place(format!("{}:{line}", path.display()));
        entries.extend(of_file(&text).map_err(wrong)?);
    }
    Ok(entries)
}

fn read_file(path: &Path) -> std::io::Result<String> {
    let source: Box<dyn Read> = if path == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path)?)
    };
    let mut bytes = Vec::new();
    if source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(std::io::Error::other("it has more than 256 MiB"));
    }
    if bytes.len() > 1 << 20 {
        out::note(&format!("reading {}", path.display()));
    }
    atoll_os::text::decode_lossy(bytes).map_err(std::io::Error::other)
}

/// Reads the first word of each line, as published lists and spreadsheets have them. The error has the line's number.
fn of_file(text: &str) -> Result<Vec<Entry>, (usize, String)> {
    let mut entries = Vec::new();
    for (line, number) in atoll_os::text::lines(text).zip(1..) {
        let words = line
            .split(['#', ';'])
            .next()
            .unwrap_or_default()
            .split(|c: char| c.is_whitespace() || ",\"".contains(c));
        let mut words = words.filter(|word| !word.is_empty());
        entries.extend(words.next().map(entry).transpose().map_err(|why| (number, why))?);
        if words.any(|word| word.contains(['.', ':']) && entry(word).is_ok()) {
            return Err((
                number,
                "the line has a second address: write one in each line, and a range as a network".to_owned(),
            ));
        }
    }
    Ok(entries)
}

fn entry(text: &str) -> Result<Entry, String> {
    let key = text.parse().ok().as_ref().and_then(Key::of);
    key.map(|key| (key, NEVER)).ok_or_else(|| {
        format!("`{:.60}` is no address, network (203.0.113.0/24), country (country:DE) or autonomous system (as:64496)", out::harmless(text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_as_they_are_published() {
        let text = "; DROP\r\n192.0.2.0/24 ; SBL1\r\n\r\n  2001:db8::1\t7 # seen\r\"as:7\",\"a name\"\n";
        assert_eq!(
            of_file(text).ok(),
            ["192.0.2.0/24", "2001:db8::1", "as:7"].map(|text| entry(text).ok()).into_iter().collect()
        );
        for wrong in ["::1\nnetwork,note", "::1\n192.0.2.1 - 192.0.2.9", "::1\n192.0.2.0 255.255.255.0"] {
            assert_eq!(of_file(wrong).map_err(|(line, _)| line), Err(2), "{wrong}");
        }
    }
}
