//! Signs in with a browser on another machine (RFC 8628).

use super::begin;
use crate::api::Api;
use crate::failure::{Exit, Failure, Outcome};
use crate::out::{self, harmless};
use atoll_api_types::decode;
use atoll_api_types::people::{DeviceCode, SignInPending, SignInProof};
use atoll_model::OrgName;
use http::Method;
use serde_json::Value;
use std::time::{Duration, Instant};

const SLOW_DOWN: Duration = Duration::from_secs(5);

/// Returns the session's tokens.
pub(super) async fn sign_in(api: &Api, org: Option<OrgName>) -> Outcome<Value> {
    let code: DeviceCode = decode(&api.change(Method::POST, "/v1/sign-in/device", None).await?)?;
    out::note(&format!("open {}\nand confirm the code {}", harmless(&code.url), harmless(&code.user_code)));
    let until = Instant::now() + Duration::from_secs(code.expires_in_s.min(3_600));
    let mut pause = Duration::from_secs(code.interval_s.clamp(1, 60));
    while Instant::now() < until {
        tokio::time::sleep(pause).await;
        match begin(api, SignInProof::DeviceCode(code.device_code.clone()), org.clone()).await {
            Ok(answer) if answer["access_token"].is_string() => return Ok(answer),
            Ok(answer) if decode::<SignInPending>(&answer)?.slow_down => pause += SLOW_DOWN,
            Ok(_pending) => {}
            Err(failure) if failure.exit == Exit::Unreachable => {
                out::note(&format!("{}; trying again", failure.what));
                pause += SLOW_DOWN;
            }
            Err(failure) => return Err(failure),
        }
    }
    Err(Failure::new(Exit::TimedOut, "the code was not confirmed in time")
        .fix("run `atoll login --device` for a new code"))
}
