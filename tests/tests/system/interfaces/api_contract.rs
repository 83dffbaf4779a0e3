//! The API does what its description says: schemathesis, which nobody here wrote, calls every operation of the
//! document against a platform with an app on it, and refuses each answer that is not described.

use atoll_testkit::{Curl, Options, Platform, require, wait_for, wait_until};
use atoll_tests::shop_manifest;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Generated calls of each operation, beside those at the edges of what is described.
const EXAMPLES: &str = "6";
/// It is read, and not called.
const DOCUMENT: &str = "GET /v1/openapi.json";
/// What need not go well here: the nodes are needed, and a region that is drained in between is not ready.
/// The stream needs a WebSocket, and a CI job's token one of its provider. Alerts have no receiver.
/// People have no provider, by which alone somebody is blocked.
/// Whether volumes can move depends on the drains in between.
/// Backups may be removed before their verification, and the platform has no bucket, nor `control.git`.
const NOT_WELL: [&str; 19] = [
    "GET /v1/apps/{app}/source",
    "PUT /v1/apps/{app}/source",
    "DELETE /v1/apps/{app}/source",
    "POST /v1/apps/{app}/source/syncs",
    "POST /v1/platform/backups",
    "POST /v1/platform/recovery",
    "POST /v1/apps/{app}/services/{service}/backups/verify",
    "POST /v1/volumes/{id}/move",
    "DELETE /v1/volumes/{id}/move",
    "POST /v1/drains/{name}/volume-moves",
    "POST /v1/alerts/test",
    "DELETE /v1/nodes/{name}",
    "GET /v1/ready",
    "POST /v1/apps/{app}/cancel",
    "GET /v1/apps/{app}/services/{service}/stream",
    "POST /v1/ci/tokens",
    "POST /v1/sign-in/browser",
    "POST /v1/sign-in/device",
    "POST /v1/members/{id}/unblock",
];

#[test]
fn every_answer_is_described() {
    require!("basics", "schemathesis");
    let Some(schemathesis) = atoll_tests::schemathesis() else { return };
    let platform = Platform::start(Options::regions(&["fra", "was"]).as_operator());
    platform.deploy(&platform.manifest("shop", &shop_manifest("shop", &[("fra", 1)])));
    let folder = platform.scratch("contract");
    let (known, seen) = (folder.join("known.json"), folder.join("seen.json"));
    let mut calls = known_calls(&platform);
    calls.as_object_mut().unwrap().extend(known_dns_calls(&platform).as_object().cloned().unwrap());
    calls.as_object_mut().unwrap().extend(known_protection_calls(&platform).as_object().cloned().unwrap());
    calls.as_object_mut().unwrap().extend(known_request_calls(&platform).as_object().cloned().unwrap());
    calls.as_object_mut().unwrap().extend(known_build_calls(&platform).as_object().cloned().unwrap());
    calls.as_object_mut().unwrap().extend(known_people_calls(&platform).as_object().cloned().unwrap());
    fs::write(&known, calls.to_string()).unwrap();

    let output = run(&schemathesis, &platform, &known, &seen);
    let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{}\n{}", said(&output.stdout), said(&output.stderr));
    assert_all_were_called(&platform, &seen);
    // It was not shaken by all that.
    assert_eq!(platform.answer(&platform.edges()[0], "shop").status, 200);
}

fn run(schemathesis: &Path, platform: &Platform, known: &Path, seen: &Path) -> std::process::Output {
    let dev = platform.dev_json();
    let (api, token) = (dev["api"].as_str().unwrap(), dev["token"].as_str().unwrap());
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("schemathesis");
    Command::new(schemathesis)
        .arg("--config-file")
        .arg(scripts.join("schemathesis.toml"))
        .args(["run", &format!("{api}/v1/openapi.json"), "-H", &format!("Authorization: Bearer {token}")])
        .args(["--max-examples", EXAMPLES, "--phases", "coverage,fuzzing"])
        .args(["--seed", "1", "--generation-database", "none", "--suppress-health-check", "all"])
        .args(["--request-timeout", "20", "--continue-on-failure", "--no-color", "--warnings", "off"])
        .env("SCHEMATHESIS_HOOKS", "hooks")
        .env("PYTHONPATH", &scripts)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("ATOLL_KNOWN", known)
        .env("ATOLL_SEEN", seen)
        .current_dir(known.parent().unwrap())
        .output()
        .unwrap()
}

/// Every operation of the document was called, and went well at least once.
fn assert_all_were_called(platform: &Platform, seen: &Path) {
    let seen: BTreeMap<String, BTreeMap<u16, u64>> =
        serde_json::from_slice(&fs::read(seen).unwrap()).unwrap();
    let calls: u64 = seen.values().flat_map(BTreeMap::values).sum();
    println!("{} operations, {calls} calls", seen.len());
    let document = platform.api("/v1/openapi.json");
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let label = format!("{} {path}", method.to_uppercase());
            // Schemathesis overlooks these, and validators of OpenAPI don't.
            assert!(!operation.as_object().unwrap().values().any(Value::is_null), "{label}");
            assert!(
                operation["responses"]
                    .as_object()
                    .unwrap()
                    .values()
                    .all(|one| one["description"].is_string()),
                "{label}"
            );
            if label == DOCUMENT {
                continue;
            }
            let statuses = seen.get(&label).unwrap_or_else(|| panic!("{label} was not called"));
            let went_well = statuses.keys().any(|status| (200..300).contains(status));
            assert!(went_well || NOT_WELL.contains(&label.as_str()), "{label}: {statuses:?}");
        }
    }
}

/// An app that places nothing.
fn resting(app: &str, value: &str) -> Value {
    json!({ "app": app, "services": { "web": {
        "run": ["/bin/true"], "working_dir": "/", "env": { "V": value }, "labels": {}, "protocol": "http",
        "public": false, "drain_ms": 0, "checks": [], "regions": { "fra": { "min": 0, "max": 1 } } } } })
}

/// Makes a request that fails, so that the answers have an example, a verdict and an endpoint.
fn known_request_calls(platform: &Platform) -> Value {
    assert_eq!(
        platform.curl(&platform.edges()[0], "shop", "/status/500").header("x-request-id: known").run().status,
        500
    );
    json!({
        "GET /v1/requests/{id}": [{ "path": { "id": "known" }, "query": {} }],
        "GET /v1/diagnosis": [{ "query": { "app": "shop", "region": "fra" } }],
        "GET /v1/history": [{ "query": { "app": "shop", "by": "region" } }],
        "GET /v1/apps/{app}/events": [{ "path": { "app": "shop" }, "query": {} }],
        "GET /v1/apps/{app}/deploys": [{ "path": { "app": "shop" }, "query": {} }],
        "GET /v1/traffic": [{ "query": { "app": "shop" } }],
        "GET /v1/apps/{app}/endpoints": [{ "path": { "app": "shop" }, "query": {} }],
        "GET /v1/apps/{app}/policy-suggestion": [{ "path": { "app": "shop" }, "query": {} }],
        "GET /v1/apps/{app}/openapi": [{ "path": { "app": "shop" }, "query": {} }],
    })
}

fn known_build_calls(platform: &Platform) -> Value {
    let bundle = changed(
        platform,
        "POST",
        "/v1/bundles",
        &json!({ "entries": [{ "kind": "folder", "path": "source" }] }),
    );
    let build = json!({ "service": "web", "source": { "digest": bundle["digest"], "size": 0 }, "recipe": { "command": "true" } });
    let undeployed = Vec::from_iter((0..4).map(|n| {
        changed(platform, "POST", &format!("/v1/apps/undeployed-{n}/builds"), &build);
        json!({ "path": { "app": format!("undeployed-{n}") } })
    }));
    json!({
        "GET /v1/undeployed-apps/{app}": undeployed[..1],
        "DELETE /v1/undeployed-apps/{app}": undeployed[1..],
        "GET /v1/bundles/{digest}": [{ "path": { "digest": bundle["digest"] } }],
        "POST /v1/apps/{app}/builds": [{ "path": { "app": "shop" }, "json": build }],
    })
}

fn known_people_calls(platform: &Platform) -> Value {
    let invite =
        |name: &str| changed(platform, "POST", "/v1/invitations", &json!({ "name": name, "role": "read" }));
    let proof =
        |name: &str| json!({ "proof": { "invitation": { "code": invite(name)["code"], "attempt": "" } } });
    let session = changed(platform, "POST", "/v1/sessions", &proof("ann"));
    json!({
        "POST /v1/invitations": [{ "json": { "name": "bob", "role": "read" } }],
        "POST /v1/sessions": [{ "json": proof("eve") }],
        "POST /v1/sessions/refresh": [{ "json": { "refresh_token": session["refresh_token"] } }],
        "GET /v1/members": [{ "query": {} }],
        "GET /v1/usage": [{ "query": {} }],
        "DELETE /v1/members/{id}": [{ "path": { "id": invite("victim")["id"] }, "query": {} }],
    })
}

fn known_protection_calls(platform: &Platform) -> Value {
    let entries = json!({ "add": ["192.0.2.0/24", "country:AQ"], "for_ms": 3_600_000 });
    for list in ["office", "victim"] {
        changed(platform, "POST", &format!("/v1/addresses/{list}"), &entries);
    }
    changed(platform, "POST", "/v1/orgs", &json!({ "name": "limited" }));
    json!({
        "GET /v1/apps/{app}/protection": [{ "path": { "app": "shop" } }],
        "GET /v1/addresses/{list}": [{ "path": { "list": "office" } }],
        "POST /v1/addresses/{list}": [{ "path": { "list": "office" }, "json": entries }],
        "DELETE /v1/addresses/{list}": [{ "path": { "list": "victim" } }],
        "POST /v1/platform/settings": [{ "json": { "reset": ["alerts"] } }],
        "PUT /v1/orgs/{org}/suspension": [{ "path": { "org": "limited" } }],
        "DELETE /v1/orgs/{org}/suspension": [{ "path": { "org": "default" } }],
        "PUT /v1/orgs/{org}/quotas": [{ "path": { "org": "limited" }, "json": { "apps": 1, "requests": "9/s" } }],
    })
}

/// Calls that make sense, by operation; those of one operation are made in turn.
fn known_calls(platform: &Platform) -> Value {
    let change = |method: &str, path: &str, body: Value| changed(platform, method, path, &body);
    let shop = json!([{ "path": { "app": "shop" } }]);
    let of_shop = json!([{ "query": { "app": "shop" } }, { "query": { "app": "nothing-has-it" } }]);
    let deploy = platform.api("/v1/status/shop")["deploy"]["id"].clone();
    // Drains must not get into the way of calls that need a host.
    let host = platform.node("was1", "host").name;
    let mut api_tokens = Vec::new();
    let mut join_tokens = Vec::new();
    let mut orgs = Vec::new();
    let mut jobs = Vec::new();
    let mut trusts = Vec::new();
    for n in 0..3 {
        let token =
            change("POST", "/v1/tokens/api", json!({ "name": format!("victim-{n}"), "role": "read" }));
        api_tokens.push(json!({ "path": { "id": token["id"] } }));
        let token = change("POST", "/v1/tokens/join", json!({ "roles": ["edge"], "site": "fra1" }));
        join_tokens.push(json!({ "path": { "id": token["id"] } }));
        let org = change("POST", "/v1/orgs", json!({ "name": format!("victim-{n}") }));
        orgs.push(json!({ "path": { "org": org["name"] } }));
        let job = json!({ "run": ["/bin/sleep", "1000"] });
        jobs.push(change("POST", "/v1/apps/shop/services/web/jobs", job)["id"].clone());
        let trust =
            json!({ "provider": "github", "repository": format!("acme/victim-{n}"), "branch": "main" });
        trusts.push(change("POST", "/v1/ci/trusts", trust)["id"].clone());
        change("PUT", &format!("/v1/secrets/victim-{n}"), json!({ "value": "x" }));
        change("PUT", &format!("/v1/apps/shop/secrets/victim-{n}"), json!({ "value": "x" }));
        change("PUT", &format!("/v1/apps/victim-{n}"), resting(&format!("victim-{n}"), "0"));
    }
    let fuzz: Vec<Value> = (0..6)
        .map(|n| {
            let query = if n % 2 == 0 { json!({}) } else { json!({ "dry_run": "true" }) };
            json!({ "path": { "app": "fuzz" }, "query": query, "json": resting("fuzz", &n.to_string()) })
        })
        .collect();
    for (app, n) in [("known", 0), ("known", 1), ("released", 0), ("released", 1)] {
        let mut manifest = resting(app, &n.to_string());
        if app == "released" {
            let web = &mut manifest["services"]["web"];
            web["release"] = json!({ "strategy": "canary" });
            web["run"] = json!(["/bin/sleep", "1000"]);
            web["protocol"] = json!("none");
            web["regions"]["fra"]["min"] = json!(1);
        }
        let deploy = change("PUT", &format!("/v1/apps/{app}"), manifest);
        let path = format!("/v1/deploys/{}", deploy["deploy"].as_str().unwrap());
        wait_until("the deploy is done", Duration::from_secs(20), || platform.api(&path)["state"] == "done");
    }
    let domain = own_domain("www.example.com", "shop");
    change("PUT", "/v1/domains/www.example.com", domain.clone());
    let other = own_domain("api.example.com", "shop");
    change("PUT", "/v1/domains/api.example.com", other);
    let purge = json!({ "all": true, "tags": [], "urls": [], "prefixes": [], "soft": false });
    let purged = change("POST", "/v1/apps/shop/purges", purge.clone());
    let (volumes, backups) = volumes(platform);
    let node = json!([{ "path": { "name": host } }]);
    let region = json!([{ "path": { "region": "was" } }]);
    let content = "#!/bin/sh\n";
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, content.as_bytes());
    let digest = data_encoding::HEXLOWER.encode(digest.as_ref());
    let entry = json!({ "kind": "file", "path": "run", "size": content.len(), "sha256": digest });
    json!({
        "GET /v1/apps/{app}": shop,
        "GET /v1/status/{app}": shop,
        "GET /v1/services": of_shop,
        "GET /v1/revisions": of_shop,
        "GET /v1/instances": of_shop,
        "GET /v1/domains": of_shop,
        "GET /v1/routes": of_shop,
        "GET /v1/logs": [{ "query": { "app": "shop", "tail": "5" } }],
        "GET /v1/top": [{ "query": { "app": "shop" } }],
        "GET /v1/audit": [{ "query": {} }, { "query": { "app": "shop" } }],
        "GET /v1/deploys/{id}": [{ "path": { "id": deploy } }],
        "GET /v1/deploys/{id}/events": [{ "path": { "id": deploy } }],
        "PUT /v1/apps/{app}": fuzz,
        "GET /v1/volumes": of_shop,
        "GET /v1/backups": of_shop,
        "POST /v1/apps/{app}/services/{service}/backups": [{ "path": { "app": "keeper", "service": "web" } }],
        "POST /v1/apps/{app}/services/{service}/backups/verify": [{ "path": { "app": "keeper", "service": "web" } }],
        "GET /v1/apps/{app}/retained-data": [{ "path": { "app": "careless" } }],
        "GET /v1/apps/{app}/retained-data/{id}/archive": [{ "path": { "app": "careless", "id": retained_data(platform) } }],
        "GET /v1/apps/{app}/services/{service}/recovery-windows": [{ "path": { "app": "keeper", "service": "web" } }],
        "GET /v1/backups/{id}/archive": [{ "path": { "id": backups[0]["id"] } }],
        "POST /v1/backups/{id}/restore": [{ "path": { "id": backups[0]["id"] } }],
        "DELETE /v1/backups/{volumes_id}": [{ "path": { "volumes_id": backups[1]["volumes_id"] } }],
        "DELETE /v1/volumes/{id}": volumes,
        "POST /v1/volumes/{id}/use": [{ "path": { "id": backups[2]["volumes_id"] } }],
        "PUT /v1/secrets/{name}": [{ "path": { "name": "DB_URL" }, "json": { "value": "x" } }],
        "PATCH /v1/secrets": [{ "json": { "values": { "A": "x" } } }],
        "GET /v1/apps/{app}/secrets": shop,
        "PATCH /v1/apps/{app}/variables": [{ "path": { "app": "later" }, "json": { "set": { "A": "x" } } }],
        "PATCH /v1/apps/{app}/secrets": [{ "path": { "app": "shop" }, "json": { "values": { "A": "x" } } }],
        "PUT /v1/apps/{app}/secrets/{name}": [{ "path": { "app": "shop", "name": "A" }, "json": { "value": "x" } }],
        "DELETE /v1/apps/{app}/secrets/{name}":
            several(|n| json!({ "path": { "app": "shop", "name": format!("victim-{n}") } })),
        "DELETE /v1/secrets/{name}": several(|n| json!({ "path": { "name": format!("victim-{n}") } })),
        "DELETE /v1/apps/{app}": several(|n| json!({ "path": { "app": format!("victim-{n}") } })),
        "POST /v1/apps/{app}/purges": [{ "path": { "app": "shop" }, "json": purge }],
        "GET /v1/apps/{app}/purges/{seq}": [{ "path": { "app": "shop", "seq": purged["seq"] } }],
        "GET /v1/cache/stats": of_shop,
        "GET /v1/cache/explain":
            [{ "query": { "url": "https://shop.localhost/", "header": ["accept-language: de"] } }],
        "GET /v1/explain":
            [{ "query": { "url": "https://shop.localhost/", "method": "GET", "header": ["accept: text/html"] } }],
        "GET /v1/releases": [{ "query": { "app": "released" } }, { "query": {} }],
        "POST /v1/apps/{app}/services/{service}/release":
            [{ "path": { "app": "released", "service": "web" }, "json": { "action": "pause" } }],
        "GET /v1/jobs": of_shop,
        "POST /v1/apps/{app}/services/{service}/jobs":
            [{ "path": { "app": "shop", "service": "web" }, "json": { "run": ["/bin/true"] } }],
        "GET /v1/jobs/{id}": several(|n| json!({ "path": { "id": jobs[n] } })),
        "DELETE /v1/jobs/{id}": several(|n| json!({ "path": { "id": jobs[n] } })),
        "GET /v1/apps/{app}/services/{service}/stream": [{ "path": { "app": "shop", "service": "web" } }],
        "POST /v1/ci/trusts": several(|n| {
            json!({ "json": { "provider": "gitlab", "repository": format!("acme/made-{n}"), "branch": "main" } })
        }),
        "DELETE /v1/ci/trusts/{id}": several(|n| json!({ "path": { "id": trusts[n] } })),
        "POST /v1/bundles": [{ "json": { "entries": [entry] } }],
        "POST /v1/blobs": [{ "bytes": format!("{digest} {}\n{content}", content.len()) }],
        "PUT /v1/blobs/{sha256}": [{ "path": { "sha256": digest }, "bytes": content }],
        "POST /v1/apps/{app}/rollback": [{ "path": { "app": "known" }, "json": { "service": "web" } }],
        "PATCH /v1/apps/{app}/services/{service}/scale":
            [{ "path": { "app": "known", "service": "web" }, "json": { "regions": { "fra": 0 } } }],
        "GET /v1/domains/{domain}": [{ "path": { "domain": "www.example.com" } }],
        "PUT /v1/domains/{domain}": [{ "path": { "domain": "www.example.com" }, "json": domain }],
        "DELETE /v1/domains/{domain}": [{ "path": { "domain": "api.example.com" } }],
        "DELETE /v1/nodes/{name}": [{ "path": { "name": "fra1-control" } }],
        "PUT /v1/nodes/{name}/drain": node,
        "DELETE /v1/nodes/{name}/drain": node,
        "PUT /v1/regions/{region}/drain": region,
        "DELETE /v1/regions/{region}/drain": region,
        "DELETE /v1/tokens/api/{id}": api_tokens,
        "DELETE /v1/tokens/join/{id}": join_tokens,
        "POST /v1/tokens/join": [{ "json": { "roles": ["gateway"], "site": "fra1" } }],
        "POST /v1/ca/rotate-root": [{ "json": { "step": "start" } }, { "json": { "step": "abort" } }],
        "POST /v1/ca/revoke": [{ "json": { "service": "default/known/web" } }],
        "PUT /v1/gossip/staging": [{ "json": { "staged": true, "first_site": "fra1" } }],
        "DELETE /v1/orgs/{org}": orgs,
        "POST /v1/orgs": several(|n| json!({ "json": { "name": format!("made-{n}") } })),
        "POST /v1/tokens/api": several(|n| json!({ "json": { "name": format!("made-{n}"), "role": "deploy" } })),
    })
}

/// The same for delegated domains, and for certificates of sites.
fn known_dns_calls(platform: &Platform) -> Value {
    let change = |method: &str, path: &str, body: Value| changed(platform, method, path, &body);
    let domain = own_domain("www.example.com", "shop");
    let at_site = json!({ "certificate_pem": domain["certificate_pem"], "key_pem": domain["key_pem"] });
    change("PUT", "/v1/domains/www.example.com/sites/fra1", at_site.clone());
    let values = json!({ "values": ["192.0.2.1"] });
    change("PUT", "/v1/dns/example.com", Value::Null);
    for n in 0..3 {
        change("PUT", &format!("/v1/dns/victim-{n}.example"), Value::Null);
        change("PUT", &format!("/v1/dns/example.com/records/victim-{n}/A"), values.clone());
    }
    let zone = json!([{ "path": { "domain": "example.com" } }]);
    let victim =
        |n| json!({ "path": { "domain": "example.com", "name": format!("victim-{n}"), "type": "A" } });
    json!({
        "PUT /v1/domains/{domain}/sites/{site}": [{ "path": { "domain": "www.example.com", "site": "fra1" },
            "json": at_site }],
        "DELETE /v1/domains/{domain}/sites/{site}":
            [{ "path": { "domain": "www.example.com", "site": "fra1" } }],
        "GET /v1/dns/{domain}": zone,
        "GET /v1/dns/{domain}/check": zone,
        "PUT /v1/dns/{domain}": zone,
        "DELETE /v1/dns/{domain}": several(|n| json!({ "path": { "domain": format!("victim-{n}.example") } })),
        "PUT /v1/dns/{domain}/records/{name}/{type}":
            [{ "path": { "domain": "example.com", "name": "www", "type": "A" }, "json": values }],
        "DELETE /v1/dns/{domain}/records/{name}/{type}": several(victim),
    })
}

/// Volumes of an app that is gone, and backups of them.
fn volumes(platform: &Platform) -> (Vec<Value>, Vec<Value>) {
    let mut keeper = resting("keeper", "0");
    let web = &mut keeper["services"]["web"];
    web["run"] = json!(["/bin/sleep", "1000"]);
    web["protocol"] = json!("none");
    web["volumes"] = json!([{ "name": "data" }]);
    web["regions"]["fra"] = json!({ "min": 3, "max": 3 });
    let deploy = changed(platform, "PUT", "/v1/apps/keeper", &keeper);
    let path = format!("/v1/deploys/{}", deploy["deploy"].as_str().unwrap());
    wait_until("the deploy is done", Duration::from_secs(20), || platform.api(&path)["state"] == "done");
    changed(platform, "POST", "/v1/apps/keeper/services/web/backups", &Value::Null);
    let all_kept = || {
        let kept = platform.api("/v1/backups?app=keeper").as_array().cloned().unwrap_or_default();
        (kept.len() == 3).then_some(kept)
    };
    let backups = wait_for("the volumes are backed up", Duration::from_secs(60), all_kept);
    changed(platform, "DELETE", "/v1/apps/keeper", &Value::Null);
    let free = || {
        let all = platform.api("/v1/volumes?app=keeper").as_array().cloned().unwrap_or_default();
        (all.len() == 3 && all.iter().all(|one| one["state"] == "free")).then_some(all)
    };
    let mut all = wait_for("the volumes are free", Duration::from_secs(30), free);
    // One gives way to a restored backup, so that it can be taken back.
    let path = format!("/v1/backups/{}/restore", backups[2]["id"].as_str().unwrap());
    changed(platform, "POST", &path, &Value::Null);
    wait_until("volumes are replaced", Duration::from_secs(30), || {
        let all = platform.api("/v1/volumes?app=keeper");
        all.as_array().is_some_and(|all| all.iter().any(|one| one["state"] == "replaced"))
    });
    all.retain(|one| one["id"] != backups[2]["volumes_id"]);
    (all.iter().map(|one| json!({ "path": { "id": one["id"] }, "query": {} })).collect(), backups)
}

/// The id of an archive with an upload that an instance has left.
fn retained_data(platform: &Platform) -> Value {
    let manifest = "manifest = 2\napp = 'careless'\nregions.fra.min = 1\n[service.web]\nport = false\nfiles = ['atoll.toml']\n\
                    restart = 'on-failure'\nrun = ['sh', '-c', 'sleep 1; mkdir uploads; echo a >uploads/a']";
    let folder = platform.manifest("careless", manifest);
    let _deployed = platform.operator().run_in(&folder, &["deploy", "--no-wait"]).expect_code(0);
    wait_for("its host retains the upload", Duration::from_secs(60), || {
        Some(platform.api("/v1/apps/careless/retained-data")["archives"][0]["id"].clone())
            .filter(Value::is_string)
    })
}

fn several(one: impl Fn(usize) -> Value) -> Vec<Value> {
    (0..3).map(one).collect()
}

/// A self-signed certificate for a domain, with its key.
fn own_domain(domain: &str, app: &str) -> Value {
    let made = rcgen::generate_simple_self_signed(vec![domain.to_owned()]).unwrap();
    json!({ "app": app, "certificate_pem": made.cert.pem(), "key_pem": made.signing_key.serialize_pem() })
}

fn changed(platform: &Platform, method: &str, path: &str, body: &Value) -> Value {
    let dev = platform.dev_json();
    let url = format!("{}{path}", dev["api"].as_str().unwrap());
    let token = format!("Authorization: Bearer {}", dev["token"].as_str().unwrap());
    let answer =
        Curl::new(url).method(method).header(&token).arguments(["--data-binary", &body.to_string()]).run();
    assert!((200..300).contains(&answer.status), "{method} {path}: {answer:?}");
    answer.json()
}
