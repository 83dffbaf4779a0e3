//! `atoll dashboard`: a proxy on loopback between a browser, which does not trust the platform's CA, and control. The
//! API token stays in this process (decision 41).

mod admission;
mod proxy;
mod sessions;

use super::{api_to_change, interrupted, open};
use crate::api::{Api, encode};
use crate::args::{DashboardArgs, Global};
use crate::failure::{self, Failure, Outcome};
use crate::out::{self, Format};
use bytes::Bytes;
use proxy::Proxy;
use serde_json::json;
use sessions::CODE_LIFETIME;
use std::io::BufRead;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::net::TcpListener;

/// Serves the dashboard until Ctrl-C.
pub(super) async fn run(args: DashboardArgs, global: &Global) -> Outcome {
    let api = api_to_change(global)?;
    check(&api, args.app.as_deref()).await?;
    let port = args.port.unwrap_or(0);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|error| {
        failure::io(format!("cannot listen on 127.0.0.1:{port}"), &error)
            .fix("choose another port, or leave out --port to get a free one")
    })?;
    let address = listener.local_addr().map_err(|error| failure::io("cannot listen", &error))?;
    let proxy = Arc::new(Proxy::new(api));
    let links = Links { proxy: Arc::clone(&proxy), address, app: args.app, format: global.output };
    let url = links.print_new();
    out::note(&format!(
        "the link signs in one browser, within {} minutes; press Enter for another, Ctrl-C to stop",
        CODE_LIFETIME.as_secs() / 60
    ));
    if !args.no_open {
        open::in_browser(&url);
    }
    // Not a task: the runtime would wait for the read when it shuts down.
    std::thread::spawn(move || links.print_on_enter());
    tokio::select! {
        () = proxy.serve(listener) => Ok(()),
        _ = tokio::signal::ctrl_c() => Err(interrupted()),
    }
}

/// Reports a wrong token, app or version in the terminal, before a browser starts.
async fn check(api: &Api, app: Option<&str>) -> Outcome {
    api.get(&app.map_or_else(|| "/v1/whoami".to_owned(), |app| format!("/v1/status/{}", encode(app))))
        .await?;
    let (get_root, ()) = http::Request::new(()).into_parts();
    if api.relay(&get_root, Bytes::new()).await?.status() == http::StatusCode::NOT_FOUND {
        return Err(Failure::failed("this version of control has no dashboard")
            .place(api.address())
            .fix("upgrade the control node; until then, use `atoll top` and `atoll status`"));
    }
    Ok(())
}

/// Makes links that sign a browser in.
struct Links {
    proxy: Arc<Proxy>,
    address: SocketAddr,
    app: Option<String>,
    format: Format,
}

impl Links {
    fn print_new(&self) -> String {
        let page = self.app.as_ref().map(|app| format!("apps/{}", encode(app))).unwrap_or_default();
        // In the fragment, so that a program that only previews the link does not use up the code.
        let url = format!("http://{}/#/{page}?code={}", self.address, self.proxy.issue_code());
        match self.format {
            Format::Json => out::json_line(
                &json!({ "url": url, "address": self.address, "expires_in_s": CODE_LIFETIME.as_secs() }),
            ),
            Format::Table => out::data(&url),
        }
        url
    }

    fn print_on_enter(&self) {
        let mut stdin = std::io::stdin().lock();
        // A background job that reads from its terminal is stopped.
        if out::terminal::is_background_job() {
            return;
        }
        while stdin.skip_until(b'\n').is_ok_and(|bytes| bytes > 0) {
            self.print_new();
        }
    }
}
