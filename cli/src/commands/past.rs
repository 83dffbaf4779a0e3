//! What `atoll events` and `atoll history` are asked about.

use super::support::app_and_service;
use super::{app_or_here, moments};
use crate::args::PastArgs;
use crate::failure::{Failure, Outcome};

#[derive(Debug)]
pub(super) struct PastSelection {
    pub app: String,
    pub service: Option<String>,
    pub since_ms: Option<u64>,
    pub until_ms: Option<u64>,
}

impl PastSelection {
    pub(super) fn of(args: PastArgs, now_ms: u64) -> Outcome<Self> {
        let of = app_or_here(args.of)?;
        let (app, service) = match of.contains('/') {
            true => app_and_service(&of).map(|(app, service)| (app, Some(service.to_owned())))?,
            false => (of.as_str(), None),
        };
        let time = |text: Option<String>, flag: &str| {
            text.map(|text| moments::parse(&text, now_ms).map_err(|failure| failure.place(flag))).transpose()
        };
        let (since_ms, until_ms) = (time(args.since, "--since")?, time(args.until, "--until")?);
        if since_ms > until_ms.or(Some(now_ms)) {
            return Err(Failure::usage("the range begins after its end")
                .fix("give --since the earlier time, as in `--since 12h --until 6h`"));
        }
        Ok(Self { app: app.to_owned(), service, since_ms, until_ms })
    }

    /// The query parameters that both routes have.
    pub(super) fn parameters(&self) -> Vec<(&'static str, Option<String>)> {
        let [since_ms, until_ms] = [self.since_ms, self.until_ms].map(|ms| Some(ms?.to_string()));
        vec![("service", self.service.clone()), ("since_ms", since_ms), ("until_ms", until_ms)]
    }
}
