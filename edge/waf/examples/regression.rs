//! Runs the regression suite of the Core Rule Set, version 3 or 4, from the checkout that `CRS_CHECKOUT` names.
//!
//! A case says which rules must match a request, and which must not. Left out are cases about responses, cases that
//! only expect a status of the web server, and requests that the `http` crate can't represent.
//!
//! `--verdicts` also prints each verdict at each paranoia level, to compare two versions of the engine.

#![expect(clippy::print_stdout, reason = "it is a report")]

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result};
use atoll_waf::{Request, RuleSet, Tuning};
use granit_parser::{Event, Parser};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Version};
use serde_json::Value;

/// The settings that the suite asks for.
const SETUP: &str = "SecAction id:1,phase:1,nolog,ctl:ruleEngine=DetectionOnly,\
    setvar:tx.crs_validate_utf8_encoding=1,setvar:tx.arg_name_length=100,setvar:tx.arg_length=400,\
    setvar:tx.total_arg_length=64000,setvar:tx.max_num_args=255,setvar:tx.max_file_size=64100,\
    setvar:tx.combined_file_sizes=65535";

struct Input {
    method: Method,
    version: Version,
    target: String,
    headers: HeaderMap,
    body: Vec<u8>,
}

fn main() -> Result<()> {
    let checkout = fs::canonicalize(std::env::var("CRS_CHECKOUT").context("set CRS_CHECKOUT")?)?;
    let list = tempfile::NamedTempFile::new()?;
    fs::write(&list, format!("{SETUP}\nInclude \"{}\"", checkout.display()))?;
    let rules = RuleSet::load(Some(list.path()))?;
    let (mut passed, mut left_out) = (0, 0);
    let mut failed = BTreeMap::<String, Vec<usize>>::new();
    for folder in fs::read_dir(checkout.join("tests/regression/tests"))? {
        let folder = folder?;
        let is_of_requests = folder.file_name().to_string_lossy().starts_with("REQUEST");
        let files = fs::read_dir(folder.path()).into_iter().flatten().flatten();
        for file in files.filter(|file| file.path().extension().is_some_and(|it| it == "yaml" || it == "yml"))
        {
            let suite = yaml(&fs::read_to_string(file.path())?).with_context(|| format!("{file:?}"))?;
            for (case, number) in items(&suite["tests"]).zip(1..) {
                let stages =
                    items(&case["stages"]).map(|stage| run(&rules, stage.get("stage").unwrap_or(stage)));
                match stages.collect::<Option<Vec<_>>>().filter(|_| is_of_requests) {
                    None => left_out += 1,
                    Some(stages) if !stages.contains(&false) => passed += 1,
                    Some(_) => {
                        failed.entry(file.file_name().to_string_lossy().into()).or_default().push(number)
                    }
                }
            }
        }
    }
    failed.iter().for_each(|(file, cases)| println!("failed: {file} {cases:?}"));
    let total = passed + failed.values().map(Vec::len).sum::<usize>();
    let share = 100.0 * passed as f64 / total as f64;
    println!("{rules:?}: {passed} of {total} passed ({share:.1} %), {left_out} left out");
    Ok(())
}

fn run(rules: &RuleSet, stage: &Value) -> Option<bool> {
    let ids = |list: &str, line: &str| -> Vec<u32> {
        let texts =
            items(&stage["output"]["log"][list]).chain([&stage["output"][line]]).filter_map(Value::as_str);
        let numbers = texts.flat_map(|text| text.split(|letter: char| !letter.is_ascii_digit()));
        numbers.filter(|number| number.len() == 6).filter_map(|number| number.parse().ok()).collect()
    };
    let (wanted, unwanted) = (ids("expect_ids", "log_contains"), ids("no_expect_ids", "no_log_contains"));
    if (wanted.is_empty() && unwanted.is_empty()) || !stage["input"]["raw_request"].is_null() {
        return None;
    }
    let Input { method, version, target, headers, body } = &match stage["input"]["encoded_request"].as_str() {
        Some(text) => encoded(text)?,
        None => described(&stage["input"])?,
    };
    let client = [192, 0, 2, 1].into();
    let request = Request {
        method,
        version: *version,
        authority: "",
        target,
        headers,
        client,
        body,
        is_body_whole: true,
    };
    let inspect =
        |paranoia| rules.inspect_with(&request, &Tuning { paranoia, ..Tuning::default() }, usize::MAX);
    if std::env::args().any(|argument| argument == "--verdicts") {
        (1..=4).for_each(|paranoia| println!("{target:?} at level {paranoia}: {:?}", inspect(paranoia)));
    }
    let verdict = inspect(4);
    let matched = |id: &u32| verdict.findings.iter().any(|finding| finding.rule == *id);
    Some(wanted.iter().all(matched) && !unwanted.iter().any(matched))
}

fn described(input: &Value) -> Option<Input> {
    let mut headers = HeaderMap::new();
    let plain =
        input["headers"].as_object().into_iter().flatten().map(|(name, value)| (Some(&name[..]), value));
    let ordered = items(&input["ordered_headers"]).map(|field| (field["name"].as_str(), &field["value"]));
    for (name, value) in plain.chain(ordered) {
        headers.append(name?.parse::<HeaderName>().ok()?, value.as_str()?.trim().as_bytes().try_into().ok()?);
    }
    let lines: Vec<_> = items(&input["data"]).chain([&input["data"]]).filter_map(Value::as_str).collect();
    let mut body = lines.join("\r\n");
    // As the suite's own runner completes a request.
    if input["autocomplete_headers"] != "false" && input["stop_magic"] != "true" && !body.is_empty() {
        let form = HeaderValue::from_static("application/x-www-form-urlencoded");
        if headers.entry("content-type").or_insert(form).as_bytes().starts_with(b"multipart/") {
            body = body.replace("\r\n", "\n").replace('\n', "\r\n");
        }
    }
    let version = match input["version"].as_str() {
        None | Some("HTTP/1.1") => Version::HTTP_11,
        Some("HTTP/1.0") => Version::HTTP_10,
        Some("HTTP/2" | "HTTP/2.0") => Version::HTTP_2,
        Some(_) => return None,
    };
    let method = input["method"].as_str().unwrap_or("GET").parse().ok()?;
    Some(Input {
        method,
        version,
        target: input["uri"].as_str().unwrap_or("/").into(),
        headers,
        body: body.into(),
    })
}

fn encoded(text: &str) -> Option<Input> {
    let bytes = data_encoding::BASE64.decode(text.split_whitespace().collect::<String>().as_bytes()).ok()?;
    let mut fields = [httparse::EMPTY_HEADER; 64];
    let mut head = httparse::Request::new(&mut fields);
    let httparse::Status::Complete(length) = head.parse(&bytes).ok()? else { return None };
    let mut headers = HeaderMap::new();
    for field in head.headers.iter() {
        headers.append(field.name.parse::<HeaderName>().ok()?, HeaderValue::from_bytes(field.value).ok()?);
    }
    let (method, target) = (head.method?.parse().ok()?, head.path?.into());
    Some(Input { method, version: Version::HTTP_11, target, headers, body: bytes[length..].into() })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// With every scalar as a string.
fn yaml(text: &str) -> Result<Value> {
    let mut open: Vec<Vec<Value>> = vec![Vec::new()];
    for event in Parser::new_from_str(text) {
        let value = match event?.0 {
            Event::Scalar { value, .. } => value.to_string().into(),
            Event::Alias { .. } => Value::Null,
            Event::SequenceStart { .. } | Event::MappingStart { .. } => {
                open.push(Vec::new());
                continue;
            }
            Event::SequenceEnd { .. } => open.pop().into(),
            Event::MappingEnd { .. } => {
                let entries = open.pop().unwrap_or_default();
                entries
                    .as_chunks::<2>()
                    .0
                    .iter()
                    .map(|pair| (pair[0].as_str().unwrap_or_default(), pair[1].clone()))
                    .collect()
            }
            _ => continue,
        };
        open.last_mut().context("unbalanced")?.push(value);
    }
    Ok(open.into_iter().flatten().next().unwrap_or_default())
}
