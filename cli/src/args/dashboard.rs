//! Arguments of `atoll dashboard`.

use clap::Args;

#[derive(Debug, Clone, Args)]
pub(crate) struct DashboardArgs {
    /// The app to show first [default: the whole platform]
    pub app: Option<String>,
    /// Only print the link; don't start a browser
    #[arg(long)]
    pub no_open: bool,
    /// Port on 127.0.0.1 to listen on [default: a free one]
    #[arg(long)]
    pub port: Option<u16>,
}
