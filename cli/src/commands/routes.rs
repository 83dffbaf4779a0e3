//! `atoll routes`: lists where requests go, and tests a table of them.

mod offline;
mod table;

use super::{api, deploy, lists};
use crate::api::{Api, encode};
use crate::args::{Global, RoutesArgs, RoutesCommand, RoutesTestArgs};
use crate::failure::{Exit, Failure, Outcome, io};
use crate::out::{self, Column, Format};
use atoll_api_types::cache::RequestExplanation;
use atoll_api_types::domains::RouteView;
use atoll_os::text;
use serde_json::{Value, json};
use std::path::Path;
use table::{Case, ExpectedOutcome};

pub(super) async fn run(args: RoutesArgs, global: &Global) -> Outcome {
    match args.command {
        None | Some(RoutesCommand::List { .. }) => lists::run(&lists::ROUTES, args.app, global).await,
        Some(RoutesCommand::Test(args)) => test(args, global).await,
    }
}

/// Checks where the requests of a file go. Fails if one goes elsewhere than it says.
async fn test(args: RoutesTestArgs, global: &Global) -> Outcome {
    let cases = read(&args.table)?;
    let manifest = deploy::read_manifest(&args.file)?;
    let mut rows = Vec::new();
    let deployed = match args.deployed {
        true => Some(DeployedRoutes::new(global, manifest.app.as_str()).await?),
        false => None,
    };
    for case in &cases {
        let goes = match &deployed {
            Some(deployed) => deployed.ask(case).await?,
            None => offline::decide(&manifest, case).map_err(|why| {
                Failure::usage(why).place(format!("{}:{}", args.table.display(), case.line))
            })?,
        };
        let is_right = goes.iter().any(|goes| case.expected.allows(goes));
        let shown: Vec<String> = goes.iter().map(ToString::to_string).collect();
        rows.push(json!({
            "line": case.line,
            "request": case.request,
            "expected": case.expected.to_string(),
            "goes": shown.join(", or "),
            "right": is_right,
        }));
    }
    let wrong: Vec<Value> = rows.iter().filter(|row| row["right"] == false).cloned().collect();
    if global.output == Format::Json {
        out::json(&Value::Array(rows));
    } else if !wrong.is_empty() {
        let columns = [
            Column("LINE", "line"),
            Column("REQUEST", "request"),
            Column("EXPECTED", "expected"),
            Column("GOES TO", "goes"),
        ];
        out::table(&columns, &wrong, "");
    }
    match wrong.len() {
        0 => out::note(&format!("{} requests go where they should", cases.len())),
        count => {
            let what = format!("{count} of {} requests go elsewhere", cases.len());
            return Err(Failure::new(Exit::Failed, what));
        }
    }
    Ok(())
}

fn read(file: &Path) -> Outcome<Vec<Case>> {
    let shown = file.display();
    let bytes = std::fs::read(file).map_err(|error| io(format!("cannot read {shown}"), &error))?;
    let wrong =
        |line: usize, what: String| Failure::usage(out::harmless(&what)).place(format!("{shown}:{line}"));
    let text = text::decode(bytes).map_err(|error| wrong(error.line(), error.to_string()))?;
    let cases = table::parse(&text).map_err(|(line, what)| wrong(line, what))?;
    if cases.is_empty() {
        return Err(wrong(1, "there is no request in it".to_owned())
            .fix("write one in a line, such as `GET /api/items -> api`"));
    }
    Ok(cases)
}

/// The platform, which decides by what is deployed.
struct DeployedRoutes {
    api: Api,
    /// The host of requests that name none.
    host: String,
}

impl DeployedRoutes {
    async fn new(global: &Global, app: &str) -> Outcome<Self> {
        let api = api(global)?;
        let routes: Vec<RouteView> = api.list_as(&format!("/v1/routes?app={}", encode(app))).await?;
        let mut domains = routes.into_iter().map(|route| route.domain);
        let host = domains.find(|domain| !domain.is_empty() && !domain.starts_with("*."));
        let host = host.ok_or_else(|| {
            Failure::failed(format!("{} has no domain yet", out::harmless(app)))
                .fix("run `atoll deploy` first, or leave out --deployed to test the manifest")
        })?;
        Ok(Self { api, host })
    }

    async fn ask(&self, case: &Case) -> Outcome<Vec<ExpectedOutcome>> {
        let host = case.authority.as_deref().unwrap_or(&self.host);
        let url = format!("https://{host}{}", case.target);
        let mut path = format!("/v1/explain?url={}&method={}", encode(&url), encode(&case.method));
        for (name, value) in &case.fields {
            path.push_str(&format!("&header={}", encode(&format!("{name}: {value}"))));
        }
        if let Some(client) = case.client {
            path.push_str(&format!("&client={}", encode(&client.to_string())));
        }
        let answer: RequestExplanation = self.api.get_as(&path).await?;
        let said = answer.edges.into_iter().filter_map(|edge| edge.explanation).find(Value::is_object);
        let said = said.ok_or_else(|| Failure::failed("no edge answered"))?;
        Ok(ExpectedOutcome::explained(&said))
    }
}
