//! Takes the steps to the API one by one, to say which one fails: name, connection, TLS, HTTP, token.

use super::transport::speak;
use super::{Api, read};
use crate::dev::doctor::HERE;
use crate::failure::{Exit, Outcome};
use atoll_doctor::words::{expiry, listed};
use atoll_doctor::{Check, Finding, Severity, machine};
use atoll_process::clock::unix_ms;
use bytes::Bytes;
use futures_util::future::select_ok;
use http::{HeaderMap, Method, StatusCode, header};
use http_body_util::Full;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use rustls::CertificateError;
use serde_json::Value;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::time::{Duration, UNIX_EPOCH};
use tokio::net::TcpStream;

const STEP_TIMEOUT: Duration = Duration::from_secs(5);
const ADDRESSES_MAX: usize = 16;
const TOKEN_WARNING_MS: u64 = 7 * 86_400_000;
const WHOAMI: &str = "/v1/whoami";
const NEW_TOKEN: &str =
    "an admin makes a token with `atoll tokens api create`; set it with `atoll context add` or ATOLL_TOKEN";

impl Api {
    /// Adds a finding for each step that works. Returns who the token is, or the step that fails.
    pub(crate) async fn examine(&self, findings: &mut Vec<Finding>) -> Result<Value, Finding> {
        let stream = self.examine_connection(findings).await?;
        let mut sender = self.examine_tls(stream, findings).await?;
        let bad_token = |why: &str| Check::Token.error(&self.name, why, NEW_TOKEN);
        let request = self.request(Method::GET, WHOAMI, None, None);
        let mut request = request.map_err(|_| bad_token("the token contains control characters"))?;
        self.authorize(request.headers_mut()).await.map_err(|failure| bad_token(&failure.what))?;
        let asked_ms = unix_ms();
        let response = in_time(async { sender.send_request(request).await.map_err(io::Error::other) }).await;
        let response = response.map_err(|error| self.no_api(&error.to_string()))?;
        let clock = clock(response.headers(), asked_ms, unix_ms());
        let who = match read(WHOAMI, response).await {
            Ok(who) if who["role"].is_string() => who,
            Ok(_) => return Err(self.no_api("its response is another program's")),
            Err(failure) if failure.exit == Exit::NotAuthorized => return Err(bad_token(&failure.what)),
            Err(failure) => return Err(self.no_api(&failure.what)),
        };
        findings.push(self.examine_token(&who));
        findings.extend(clock);
        Ok(who)
    }

    async fn examine_connection(&self, findings: &mut Vec<Finding>) -> Result<TcpStream, Finding> {
        self.endpoints.select_reachable().await;
        let host = &self.endpoints.current().host;
        let addresses = resolve(host, self.endpoints.current().port).await.map_err(|error| {
            let advice = "check the address in `atoll context show`, and this machine's DNS and VPN";
            Check::Name.error(host, &error.to_string(), advice)
        })?;
        if host.parse::<IpAddr>().is_err() {
            let ips: Vec<_> = addresses.iter().map(|address| address.ip().to_string()).collect();
            findings.push(Check::Name.ok(host, &format!("it resolves to {}", listed(&ips))));
        }
        let attempts = select_ok(addresses.iter().map(|address| Box::pin(connect(*address)))).await;
        let (stream, _) = attempts.map_err(|error| {
            let advice = match error.kind() {
                _ if addresses.iter().all(|address| address.ip().is_loopback()) => {
                    "start the platform (`atoll dev`), or select another one with `atoll context use`"
                }
                ErrorKind::ConnectionRefused => {
                    "start control, or compare the port with its `control.api_listen`"
                }
                _ => "check that control's machine is up, and the VPN, routes and firewalls on the way",
            };
            Check::Connect.error(&self.address(), &format!("no connection: {error}"), advice)
        })?;
        findings.push(Check::Connect.pass(&self.address()));
        Ok(stream)
    }

    async fn examine_tls(
        &self,
        stream: TcpStream,
        findings: &mut Vec<Finding>,
    ) -> Result<SendRequest<Full<Bytes>>, Finding> {
        let Some((connector, name)) = &self.endpoints.current().tls else {
            return speak(TokioIo::new(stream)).await.map_err(|why| self.no_api(&why));
        };
        let stream = in_time(connector.connect(name.clone(), stream)).await.map_err(|error| {
            Check::Tls.error(&self.address(), &format!("the handshake fails: {error}"), tls_advice(&error))
        })?;
        findings.push(Check::Tls.pass(&self.address()));
        speak(TokioIo::new(stream)).await.map_err(|why| self.no_api(&why))
    }

    fn examine_token(&self, who: &Value) -> Finding {
        let [name, role, org] = ["name", "role", "org"].map(|key| who[key].as_str().unwrap_or_default());
        let summary = format!("`{name}` has the role {role} in the organization {org}");
        // A CI job gets a new token each time.
        let Some(expires_ms) = who["expires_ms"].as_u64().filter(|_| self.job.is_none()) else {
            return Check::Token.ok(&self.name, &summary);
        };
        let now_ms = unix_ms();
        let severity = if expires_ms < now_ms + TOKEN_WARNING_MS { Severity::Warning } else { Severity::Ok };
        Check::Token.graded(
            severity,
            &self.name,
            &format!("{summary}, and {}", expiry(expires_ms, now_ms)),
            NEW_TOKEN,
        )
    }

    fn no_api(&self, why: &str) -> Finding {
        let advice =
            "compare scheme and port with `control.api_listen`; if they are right, read control's log";
        Check::Api.error(&self.address(), &format!("Atoll's API does not respond there: {why}"), advice)
    }

    /// Like [`Self::get`]; `None` if control's version does not have the path.
    pub(crate) async fn get_if_known(&self, path: &str) -> Outcome<Option<Value>> {
        let response = self.while_there(self.send(self.request(Method::GET, path, None, None)?)).await??;
        match response.status() {
            StatusCode::NOT_FOUND => Ok(None),
            _ => read(path, response).await.map(Some),
        }
    }
}

fn tls_advice(error: &io::Error) -> &'static str {
    use CertificateError::{
        Expired, ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYet, NotValidYetContext,
    };
    let Some(rustls::Error::InvalidCertificate(why)) = error.get_ref().and_then(|inner| inner.downcast_ref())
    else {
        return "check the port, and that control responds; on a loopback `control.api_listen` it speaks http://";
    };
    match why {
        Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. } => {
            "check the clocks of this machine and of control (`date -u`)"
        }
        NotValidForName | NotValidForNameContext { .. } => {
            "use a name that the certificate has, or add this one to `control.api_names`"
        }
        _ => {
            "the root may have been rotated, or another server answers: get `identity/roots.pem` from the operator, \
             and pin it with `atoll context add --ca` or ATOLL_CA"
        }
    }
}

/// Compares this machine's clock with the field `Date`, which every version of control sends, in whole seconds.
fn clock(headers: &HeaderMap, asked_ms: u64, answered_ms: u64) -> Option<Finding> {
    let date = httpdate::parse_http_date(headers.get(header::DATE)?.to_str().ok()?).ok()?;
    let their_ms = date.duration_since(UNIX_EPOCH).ok()?.as_secs() * 1_000;
    let their_lead_ms = machine::ahead_ms(their_ms, asked_ms.saturating_sub(1_000), answered_ms);
    Some(machine::clock(HERE, their_lead_ms.saturating_neg()))
}

/// Returns at least one address.
pub(crate) async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    // Browsers and curl ask no resolver for these (RFC 6761, section 6.3).
    if host.ends_with(".localhost") {
        return Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]);
    }
    // Not on the runtime's threads: the command would wait at its end for a resolver that is silent.
    let (name, (tell, told)) = ((host.to_owned(), port), tokio::sync::oneshot::channel());
    std::thread::Builder::new().spawn(move || tell.send(name.to_socket_addrs()))?;
    let addresses: Vec<_> =
        in_time(async { told.await.map_err(io::Error::other)? }).await?.take(ADDRESSES_MAX).collect();
    if addresses.is_empty() { Err(io::Error::other("it has no address")) } else { Ok(addresses) }
}

pub(crate) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    in_time(TcpStream::connect(address)).await
}

async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let silent =
        |_| io::Error::new(ErrorKind::TimedOut, format!("no response within {} s", STEP_TIMEOUT.as_secs()));
    tokio::time::timeout(STEP_TIMEOUT, step).await.map_err(silent)?
}
