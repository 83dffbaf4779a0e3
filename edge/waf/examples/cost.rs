//! Measures CPU time and memory, with Debian's rules or those that the argument names.

#![expect(clippy::print_stdout, reason = "it is a report")]

#[expect(dead_code, clippy::unwrap_used, reason = "it belongs to the tests")]
#[path = "../tests/waf/sample.rs"]
mod sample;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use atoll_waf::{RuleSet, Tuning};
use rustix::time::{ClockId, clock_gettime};

use self::sample::*;

fn main() -> Result<()> {
    let (started, before_kib) = (now(), peak_kib()?);
    let rules = RuleSet::load(std::env::args_os().nth(1).map(PathBuf::from).as_deref())?;
    println!("{rules:?}: loaded in {:.0?}, {} KiB", now() - started, peak_kib()? - before_kib);
    let fields: Vec<_> = (0..16)
        .map(|n| format!("field{n}={n}+Leave+the+parcel+with+the+neighbour+on+the+left+side"))
        .collect();
    let report = |name: &str, sample: Sample| {
        let [(first, rule), (fourth, _)] = [1, 4].map(|paranoia| measure(&rules, &sample, paranoia));
        let peak_kib = peak_kib()? - before_kib;
        println!("{name:26} {first:>9.2?}, at level 4 {fourth:>9.2?}; peak {peak_kib} KiB; finds {rule:?}");
        anyhow::Ok(())
    };
    report("plain GET", get("/items/7"))?;
    report("browser's GET", navigation())?;
    report("form, 1 KiB", post(FORM, fields.join("&")))?;
    for kib in [64, 1024] {
        let bytes = kib << 10;
        let item =
            |n| format!(r#"{{"id":{n},"name":"Item number {n}","note":"Ships in {n} days","ready":true}},"#);
        let marks = b"'\"`()<>/\\$%{}[];|=-* \nacehlnorst1";
        let hostile = noise(bytes).into_iter().map(|byte| marks[usize::from(byte) % marks.len()]);
        let items: String = (0..bytes / 64).map(item).collect();
        report(&format!("JSON, {kib} KiB"), post(JSON, format!("[{items}")).cut(bytes))?;
        report(&format!("upload, {kib} KiB"), upload("a.jpg", &noise(bytes)).cut(bytes))?;
        report(
            &format!("tiny values, {kib} KiB"),
            post(JSON, format!("[{}", "\"A'\",".repeat(99_000))).cut(bytes),
        )?;
        let slow = format!("a={}&", "or.".repeat(580)).repeat(bytes / 1700);
        report(&format!("slow SQL, {kib} KiB"), post(FORM, slow).cut(bytes))?;
        report(&format!("punctuation, {kib} KiB"), post(FORM, hostile.collect::<Vec<_>>()))?;
    }
    Ok(())
}

/// With 16 header fields, and 1 KiB of cookies.
fn navigation() -> Sample {
    let token = |bytes| data_encoding::BASE64URL_NOPAD.encode(&noise(bytes));
    let cookies = format!(
        "_ga=GA1.1.1873456123.1735689600; _gid=GA1.2.918273645.1735689600; theme=dark; locale=en-US; \
         cart=3f2b8c1e-7a4d-4e9b-b6f0-5c8d2a1e9f37; consent=necessary%2Cstatistics; csrftoken={}; session={}",
        token(48),
        token(580)
    );
    get("/items/7?color=blue&page=2")
        .with("cookie", &cookies)
        .with("referer", "https://shop.example/search?q=running+shoes")
        .with("sec-ch-ua", r#""Chromium";v="140", "Not=A?Brand";v="24", "Google Chrome";v="140""#)
        .with("sec-ch-ua-mobile", "?0")
        .with("sec-ch-ua-platform", r#""Linux""#)
        .with("sec-fetch-dest", "document")
        .with("sec-fetch-mode", "navigate")
        .with("sec-fetch-site", "same-origin")
        .with("sec-fetch-user", "?1")
        .with("upgrade-insecure-requests", "1")
        .with("cache-control", "max-age=0")
        .with("priority", "u=0, i")
}

fn measure(rules: &RuleSet, sample: &Sample, paranoia: u8) -> (Duration, Option<u32>) {
    let inspect = || sample.tuned(rules, Tuning { paranoia, ..Tuning::default() });
    let rule = inspect().findings.first().map(|finding| finding.rule);
    let (started, mut rounds) = (now(), 0);
    while now() - started < Duration::from_millis(300) {
        std::hint::black_box(inspect());
        rounds += 1;
    }
    ((now() - started) / rounds, rule)
}

fn now() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

fn peak_kib() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    Ok(peak.trim_end_matches("kB").trim().parse()?)
}
