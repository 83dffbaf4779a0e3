//! Arguments of the commands that reach into instances.

use clap::Args;

#[derive(Debug, Clone, Args)]
pub(crate) struct ExecArgs {
    /// The service beside whose instance the command runs [default: the only one, or `web`]
    #[arg(value_name = "[APP/]SERVICE")]
    pub of: Option<String>,
    /// The instance; the beginning of its id is enough [default: a healthy one]
    #[arg(long, value_name = "ID")]
    pub instance: Option<String>,
    /// The program and its arguments [default: a shell]
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ForwardArgs {
    /// The service to connect to
    #[arg(value_name = "[APP/]SERVICE")]
    pub of: String,
    /// The instance's port, and the one to listen on at 127.0.0.1 if that differs. 0 stands for the main port, and for a
    /// free local one. Without a network identity, connections always lead to the main port
    #[arg(value_name = "[LOCAL:]PORT", default_value = "0")]
    pub port: String,
    /// The instance; the beginning of its id is enough [default: a healthy one]
    #[arg(long, value_name = "ID")]
    pub instance: Option<String>,
}
