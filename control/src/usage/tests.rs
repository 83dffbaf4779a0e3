#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::testing::Platform;
use atoll_model::Roles;
use atoll_stats::usage::DAY_MS;
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};

fn node(role: Role) -> Node {
    let (name, site, region) = ("n".parse().unwrap(), "fra1".parse().unwrap(), "fra".parse().unwrap());
    let (org, roles) = (OrgName::default_org(), Roles::NONE.with(role));
    Node { org, name, site, region, roles, epoch: 1, joined_ms: 0, removed: false }
}

/// One request and 1 ms of CPU time for each app, so many days ago.
fn batch(id: u64, rows: &[(i32, &str)]) -> UsageBatch {
    let amounts = Some(UsageAmounts { requests: 1, cpu_ms: 1, ..UsageAmounts::default() });
    let day = |ago: i32| day_of(unix_ms()).checked_add_signed(-ago).unwrap();
    let rows =
        rows.iter().map(|(ago, app)| UsageRow { day: day(*ago), app: (*app).to_owned(), amounts }).collect();
    UsageBatch { ledger: "edge-0".to_owned(), id, rows }
}

#[tokio::test]
async fn a_batch_counts_once_also_at_the_next_control() {
    let (first, edge) = (Store::volatile(None).unwrap(), node(Role::Edge));
    let rows = [(0, "default/shop"), (-9, "default/shop"), (0, "gone/shop"), (0, "default/../x")];
    for id in [1, 1, 2] {
        Accounts::default().take(&first, &edge, batch(id, &rows)).await.unwrap();
    }
    let next = Store::volatile(Some(&first)).unwrap();
    for id in [2, 1] {
        Accounts::default().take(&next, &edge, batch(id, &rows)).await.unwrap();
    }
    let amounts: Vec<_> = next.list::<DailyUsage>("").into_iter().map(|row| row.amounts).collect();
    assert_eq!(amounts, [UsageAmounts { requests: 4, ..UsageAmounts::default() }]);
    assert!(Accounts::default().take(&next, &node(Role::Host), batch(3, &rows)).await.is_err());
}

#[tokio::test]
async fn whole_days_go_when_they_are_too_old_or_too_many() {
    let (store, edge) = (Store::volatile(None).unwrap(), node(Role::Edge));
    let accounts =
        Accounts::new(UsageConfig { days: 5, rows_max: 5, ..UsageConfig::default() }, &Metrics::new());
    let rows: Vec<_> = (0..=5).flat_map(|ago| [(ago, "default/a"), (ago, "default/b")]).collect();
    accounts.take(&store, &edge, batch(1, &rows)).await.unwrap();
    accounts.take(&store, &edge, batch(2, &[(0, "default/c")])).await.unwrap();
    assert_eq!((store.tails::<DailyUsage>("").len(), accounts.dropped.get()), (10, 3));
    accounts.sweep(&store, unix_ms()).await.unwrap();
    assert_eq!((store.tails::<DailyUsage>("").len(), accounts.dropped.get()), (4, 9));
    accounts.sweep(&store, unix_ms() + 5 * DAY_MS).await.unwrap();
    assert!(store.tails::<DailyUsage>("").is_empty() && store.tails::<UsageCursor>("").is_empty());
}

/// The apps on all pages, or the status of a refusal.
async fn apps(platform: &Platform, token: &str, path: &str) -> Result<String, u16> {
    let (mut next, mut apps) = (Some(path.to_owned()), Vec::new());
    while let Some(path) = next {
        let request = Request::get(path).header("authorization", format!("Bearer {token}"));
        let (head, body) = platform.send(request.body(Full::default()).unwrap()).await.into_parts();
        if !head.status.is_success() {
            return Err(head.status.as_u16());
        }
        next = head
            .headers
            .get("link")
            .map(|link| link.to_str().unwrap()[1..].split('>').next().unwrap().to_owned());
        let rows: Vec<Value> = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
        apps.extend(rows.iter().map(|row| row["app"].as_str().unwrap().to_owned()));
    }
    Ok(apps.join(" "))
}

#[tokio::test]
async fn only_operators_see_other_organizations() {
    let platform = Platform::start().await;
    platform.call(Method::POST, "/v1/orgs", None, json!({ "name": "acme" })).await;
    let rows = [(1, "acme/a"), (1, "default/shop"), (0, "acme/a"), (0, "acme/ab"), (0, "default/shop")];
    Accounts::default().take(&platform.store, &node(Role::Edge), batch(1, &rows)).await.unwrap();
    let token = async |name: &str, apps: &[&str]| {
        let wish = json!({ "name": name, "role": "admin", "org": "acme", "apps": apps });
        platform.call(Method::POST, "/v1/tokens/api", None, wish).await.1["token"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let (operator, tenant, limited) =
        (platform.token.clone(), token("all", &[]).await, token("one", &["a"]).await);
    for (token, query, expected) in [
        (&operator, "", Ok("shop shop")),
        (&operator, "all_orgs=true&limit=2", Ok("a shop a ab shop")),
        (&operator, "org=acme&limit=1", Ok("a a ab")),
        (&operator, "org=acme&all_orgs=true", Err(422)),
        (&operator, "from=2020-02-30", Err(422)),
        (&operator, "from=2020-01-01&to=2020-01-02", Ok("")),
        (&tenant, "limit=2", Ok("a a ab")),
        (&tenant, "after=0000000/default/", Ok("a a ab")),
        (&tenant, "all_orgs=true", Err(403)),
        (&tenant, "org=default", Err(403)),
        (&limited, "app=a", Ok("a a")),
        (&limited, "", Err(403)),
    ] {
        let found = apps(&platform, token, &format!("/v1/usage?{query}")).await;
        assert_eq!(found, expected.map(str::to_owned), "{query}");
    }
    for list in ["apps", "services", "volumes"] {
        assert_eq!(apps(&platform, &tenant, &format!("/v1/{list}?all_orgs=true")).await, Err(403));
    }
    assert_eq!(platform.call(Method::DELETE, "/v1/orgs/acme", None, Value::Null).await.0, 200);
    assert_eq!(apps(&platform, &operator, "/v1/usage?all_orgs=true").await.unwrap(), "shop shop");
}
