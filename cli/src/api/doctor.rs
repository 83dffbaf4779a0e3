//! Takes the steps to the API one by one, to say which one fails: name, connection, TLS, HTTP, token.

use super::endpoints::{NO_LEADER, NO_LEADER_ADVICE, lacks_leader};
use super::{Api, read};
use crate::failure::{Exit, Outcome};
use atoll_api_types::decode;
use atoll_api_types::orgs::Whoami;
use atoll_doctor::words::{expiry, listed};
use atoll_doctor::{Check, Finding, Severity, machine};
use atoll_http_client::{self as client, host};
use atoll_os::clock::unix_ms;
use futures_util::future::select_ok;
use http::{HeaderMap, Method, StatusCode, header};
use rustls::CertificateError;
use serde_json::Value;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::time::{Duration, UNIX_EPOCH};
use tokio::net::TcpStream;

const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than the client waits for a connection, so that a silent TLS handshake is named as such.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
const ADDRESSES_MAX: usize = 16;
const TOKEN_WARNING_MS: u64 = 7 * 86_400_000;
const WHOAMI: &str = "/v1/whoami";
const PROXY_ADVICE: &str =
    "check the proxy in HTTPS_PROXY and that it allows control's port, or list control's host in NO_PROXY";
const NEW_TOKEN: &str =
    "an admin makes a token with `atoll tokens api create`; set it with `atoll context add` or ATOLL_TOKEN";

impl Api {
    /// Adds a finding for each step that works. Returns who the token is, or the step that fails.
    pub(crate) async fn examine(&self, findings: &mut Vec<Finding>) -> Result<Whoami, Finding> {
        self.examine_connection(findings).await?;
        self.examine_tls(findings).await?;
        let bad_token = |why: &str| Check::Token.error(&self.name, why, NEW_TOKEN);
        let request = self.request(Method::GET, WHOAMI, None, None);
        let mut request = request.map_err(|_| bad_token("the token contains control characters"))?;
        self.authorize(request.headers_mut()).await.map_err(|failure| bad_token(&failure.what))?;
        let asked_ms = unix_ms();
        let response = self.endpoints.send_to(self.endpoints.current(), request, STEP_TIMEOUT).await;
        let response = response.map_err(|error| self.no_api(&error.cause()))?;
        let clock = clock(response.headers(), asked_ms, unix_ms());
        let who = match read(WHOAMI, response).await.map(|who| decode::<Whoami>(&who).unwrap_or_default()) {
            Ok(who) if !who.role.is_empty() => who,
            Ok(_) => return Err(self.no_api("its response is another program's")),
            Err(failure) if failure.exit == Exit::NotAuthorized => return Err(bad_token(&failure.what)),
            Err(failure) => return Err(self.no_api(&failure.what)),
        };
        findings.push(self.examine_token(&who));
        findings.extend(clock);
        Ok(who)
    }

    /// With a proxy, this machine resolves and connects to that alone.
    async fn examine_connection(&self, findings: &mut Vec<Finding>) -> Result<(), Finding> {
        let _each_step_tells_more = self.endpoints.select_reachable().await;
        let (url, proxy) = (self.endpoints.current(), self.endpoints.proxy());
        let default_port = if url.scheme_str() == Some("https") { 443 } else { 80 };
        let (host, port) = match &proxy {
            Some((host, port)) => (host.as_str(), *port),
            None => (host(url), url.port_u16().unwrap_or(default_port)),
        };
        let addresses = resolve(host, port).await.map_err(|error| {
            let advice = match proxy {
                Some(_) => PROXY_ADVICE,
                None => "check the address in `atoll context show`, and this machine's DNS and VPN",
            };
            Check::Name.error(host, &error.to_string(), advice)
        })?;
        if host.parse::<IpAddr>().is_err() {
            let ips: Vec<_> = addresses.iter().map(|address| address.ip().to_string()).collect();
            findings.push(Check::Name.ok(host, &format!("it resolves to {}", listed(&ips))));
        }
        let attempts = select_ok(addresses.iter().map(|address| Box::pin(connect(*address)))).await;
        attempts.map_err(|error| {
            let advice = match error.kind() {
                _ if proxy.is_some() => PROXY_ADVICE,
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
        Ok(())
    }

    /// Also finds out whether a proxy lets the connection through.
    async fn examine_tls(&self, findings: &mut Vec<Finding>) -> Result<(), Finding> {
        let (url, address) = (self.endpoints.current(), self.address());
        if url.scheme_str() != Some("https") {
            findings.push(Check::Connect.pass(&address));
            return Ok(());
        }
        let mut probe = http::Request::new(String::new());
        *probe.method_mut() = Method::HEAD;
        let error = self.endpoints.send_to(url, probe, REQUEST_TIMEOUT).await.err();
        let error = error.filter(|error| error.kind.is_unsent());
        if let Some(error) = &error
            && !matches!(error.kind, client::ErrorKind::Tls(_))
            && (error.proxy.is_some() || matches!(error.kind, client::ErrorKind::Invalid(_)))
        {
            return Err(Check::Connect.error(
                &address,
                &format!("no connection: {}", error.cause()),
                PROXY_ADVICE,
            ));
        }
        findings.push(Check::Connect.pass(&address));
        if error.as_ref().is_some_and(|error| lacks_leader(&error.kind)) {
            return Err(Check::Etcd.error(&address, NO_LEADER, NO_LEADER_ADVICE));
        }
        if let Some(error) = error {
            let summary = format!("the handshake fails: {}", error.cause());
            return Err(Check::Tls.error(&address, &summary, tls_advice(&error.kind)));
        }
        findings.push(Check::Tls.pass(&address));
        Ok(())
    }

    fn examine_token(&self, who: &Whoami) -> Finding {
        let Whoami { name, role, org, .. } = who;
        let summary = format!("`{name}` has the role {role} in the organization {org}");
        // CI jobs and sessions get new tokens by themselves.
        let Some(expires_ms) = who.expires_ms.filter(|_| self.job.is_none() && self.session.is_none()) else {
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

fn tls_advice(error: &client::ErrorKind) -> &'static str {
    use CertificateError::{
        Expired, ExpiredContext, NotValidForName, NotValidForNameContext, NotValidYet, NotValidYetContext,
    };
    let client::ErrorKind::Tls(rustls::Error::InvalidCertificate(why)) = error else {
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

/// The subject of findings about the user's machine.
pub(crate) const HERE: &str = "this machine";
