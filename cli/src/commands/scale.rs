//! `atoll scale`

use super::rollout::wait_to_the_end;
use super::support::{FIX, app_and_service, unclear};
use super::{api, api_to_change, warnings};
use crate::api::{Api, encode};
use crate::args::{Global, ScaleArgs};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Column, Format};
use atoll_manifest::Manifest;
use atoll_model::ServiceName;
use http::Method;
use serde_json::{Map, Value, json};

pub(super) async fn run(mut args: ScaleArgs, global: &Global) -> Outcome {
    if let Some(app) = &global.app {
        args.counts.splice(..0, args.of.take_if(|of| of.contains('=')));
        args.of = Some(match &args.of {
            Some(service) => super::support::qualified(app, service)?,
            None => super::service_selection::only_service(app, None, global).await?,
        });
    }
    let (of, counts) = named(args.of, args.counts, super::support::manifest_of_this_folder)?;
    let (app, service) = app_and_service(&of)?;
    if counts.is_empty() {
        return show(&api(global)?, app, service, global).await;
    }
    let body = json!({ "regions": regions(&counts)? });
    let api = api_to_change(global)?;
    let path = format!("/v1/apps/{}/services/{}/scale", encode(app), encode(service));
    warnings::note_before_change(&api, app, None).await;
    let answer = api
        .change(Method::PATCH, &path, Some(&body))
        .await
        .map_err(|failure| super::support::busy_fix(failure, app))?;
    wait_to_the_end(&api, answer, app, args.no_wait, "scaled", global).await
}

/// Returns the service as `APP/SERVICE`, and the counts. The app in `./atoll.toml` fills in what
/// was left out.
fn named(
    of: Option<String>,
    mut counts: Vec<String>,
    here: impl FnOnce() -> Option<Manifest>,
) -> Outcome<(String, Vec<String>)> {
    let service = match of {
        Some(count) if count.contains('=') => {
            counts.insert(0, count);
            None
        }
        Some(whole) if whole.contains('/') => return Ok((whole, counts)),
        service => service,
    };
    let Some(manifest) = here() else {
        let what = service.map_or_else(|| "which service?".to_owned(), |name| unclear(&name));
        return Err(Failure::usage(what).fix(FIX));
    };
    let services: Vec<&str> = manifest.services.keys().map(ServiceName::as_str).collect();
    match (service.as_deref(), services.as_slice()) {
        (None, [only]) => Ok((format!("{}/{only}", manifest.app), counts)),
        (None, several) => Err(Failure::usage("which service?").fix(format!(
            "name one; {} has {}",
            manifest.app,
            several.join(", ")
        ))),
        (Some(name), _) => Ok((format!("{}/{name}", manifest.app), counts)),
    }
}

/// Converts `fra=3 was=min` into the API's form.
fn regions(counts: &[String]) -> Outcome<Map<String, Value>> {
    let mut regions = Map::new();
    for text in counts {
        let wrong = || {
            Failure::usage(format!("`{}` is not valid here; write REGION=N", out::harmless(text)))
                .fix("for example fra=3, or fra=min for the manifest's number")
        };
        let (region, count) = text.split_once('=').ok_or_else(wrong)?;
        let count = match count {
            "min" => Value::Null,
            number => json!(number.parse::<u32>().map_err(|_| wrong())?),
        };
        if region.is_empty() || regions.insert(region.to_owned(), count).is_some() {
            return Err(wrong());
        }
    }
    Ok(regions)
}

async fn show(api: &Api, app: &str, service: &str, global: &Global) -> Outcome {
    let services = api.list(&format!("/v1/services?app={}", encode(app))).await?;
    let found = services.into_iter().find(|row| row["service"] == service).ok_or_else(|| {
        Failure::failed(format!("there is no service {}/{}", out::harmless(app), out::harmless(service)))
            .fix("`atoll services` lists them")
    })?;
    if global.output == Format::Json {
        out::json(&found["regions"]);
        return Ok(());
    }
    let rows: Vec<Value> = found["regions"].as_object().into_iter().flatten().map(row).collect();
    out::table(
        &[
            Column("REGION", "region"),
            Column("WANTED", "wanted"),
            Column("HEALTHY", "healthy"),
            Column("MIN", "min"),
            Column("MAX", "max"),
        ],
        &rows,
        "the service runs in no region",
    );
    Ok(())
}

fn row((region, counts): (&String, &Value)) -> Value {
    let mut row = counts.clone();
    row["region"] = json!(region);
    row
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn what_was_left_out_is_of_the_app_here() {
        let here = |services: &[&str]| {
            let tables = services.iter().map(|name| format!("[service.{name}]\nrun = [\"sh\"]\n"));
            let text = format!(
                "manifest = 1\napp = \"shop\"\n[regions]\nfra = {{ min = 1 }}\n{}",
                tables.collect::<String>()
            );
            Some(atoll_manifest::parse(&text, "atoll.toml", std::path::Path::new("/")).unwrap())
        };
        let of = |text: &str, services: &[&str]| {
            let mut words = text.split_whitespace().map(str::to_owned);
            named(words.next(), words.collect(), || here(services))
                .map(|(of, counts)| format!("{of} {}", counts.join(" ")))
        };
        assert_eq!(of("fra=3 was=1", &["web"]).unwrap(), "shop/web fra=3 was=1");
        assert_eq!(of("api fra=3", &["api", "web"]).unwrap(), "shop/api fra=3");
        assert_eq!(of("other/x fra=3", &["web"]).unwrap(), "other/x fra=3");
        assert!(of("fra=3", &["api", "web"]).unwrap_err().fix.unwrap().contains("api, web"));
        assert!(named(Some("shop".to_owned()), Vec::new(), || None).is_err());
    }

    #[test]
    fn counts_are_read_as_they_are_written() {
        let read = |text: &str| regions(&text.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(Value::Object(read("fra=3 was=min").unwrap()), json!({ "fra": 3, "was": null }));
        for wrong in ["fra", "fra=", "=3", "fra=-1", "fra=x", "fra=1 fra=2"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
        assert_eq!(app_and_service("shop/web").unwrap(), ("shop", "web"));
        assert!(app_and_service("shop").is_err() && app_and_service("/web").is_err());
    }
}
