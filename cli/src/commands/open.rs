//! `atoll open`

use super::{api, app_or_here};
use crate::api::encode;
use crate::args::{Global, OpenArgs};
use crate::failure::{Failure, Outcome};
use crate::out::{self, Format};
use atoll_api_types::apps::AppStatus;
use serde_json::json;
use std::process::{Command, Stdio};

/// The desktop's program that opens URLs. On Windows, `start` would need a shell, which interprets their `&`.
const OPENER: &str = if cfg!(windows) {
    "rundll32"
} else if cfg!(target_os = "macos") {
    "open"
} else {
    "xdg-open"
};

pub(super) async fn run(args: OpenArgs, global: &Global) -> Outcome {
    let app = app_or_here(args.app)?;
    let status: AppStatus = api(global)?.get_as(&format!("/v1/status/{}", encode(&app))).await?;
    let url = status.urls.first().ok_or_else(|| {
        Failure::failed(format!("{} has no URL", out::harmless(&app)))
            .fix("a service with `public = true` gets one when it is deployed")
    })?;
    match global.output {
        Format::Json => out::json(&json!({ "url": url })),
        Format::Table => out::data(&out::harmless(url)),
    }
    in_browser(url);
    Ok(())
}

/// Opens a URL, if this machine has a browser.
pub(super) fn in_browser(url: &str) {
    // The URL comes from the platform, and desktops open programs and files as readily as pages.
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return;
    }
    let set = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    let on_desktop = match cfg!(any(windows, target_os = "macos")) {
        true => set("SSH_CONNECTION").is_none(),
        false => set("DISPLAY").or_else(|| set("WAYLAND_DISPLAY")).is_some(),
    };
    if let Some(browser) = browser(set("BROWSER"), on_desktop)
        && let Err(error) = start(&browser, url)
    {
        out::note(&format!("cannot start `{}` ({error}); open the URL yourself", out::harmless(&browser)));
    }
}

/// Returns the program that opens URLs; `None` if there is no desktop.
fn browser(chosen: Option<String>, on_desktop: bool) -> Option<String> {
    // `BROWSER` can list several programs; the first one is used.
    let first = chosen
        .and_then(|list| std::env::split_paths(&list).next()?.to_str().map(str::to_owned))
        .filter(|first| !first.is_empty());
    first.or_else(|| on_desktop.then(|| OPENER.to_owned()))
}

/// Starts the browser without waiting for it to end.
fn start(browser: &str, url: &str) -> std::io::Result<()> {
    let mut command = Command::new(browser);
    if cfg!(windows) && browser == OPENER {
        command.arg("url.dll,FileProtocolHandler");
    }
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_browser_is_started_where_there_is_one() {
        assert_eq!(browser(None, false), None);
        assert_eq!(browser(None, true).as_deref(), Some("xdg-open"));
        assert_eq!(browser(Some("firefox:lynx".to_owned()), false).as_deref(), Some("firefox"));
    }
}
