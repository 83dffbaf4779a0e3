//! The sidecar as a program of its own. There is one beside each instance, and most wait: it takes less memory than
//! `atoll sidecar`, which does the same.

use atoll_allocator as _;
use atoll_model::InstanceId;
use atoll_process::logging::{self, Format};
use atoll_process::text::chain;
use atoll_sidecar::{BUILD, Config, run_process};
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::process::ExitCode;

const USAGE: &str = "usage: atoll-sidecar sidecar --socket PATH --instance ID [--listen ADDRESS]\n\
                     A host starts this program for each of its instances.";

fn main() -> ExitCode {
    if let Some(ended) = atoll_process::run_helper_if_asked() {
        return ended;
    }
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if arguments.iter().any(|argument| argument == "--build-id") {
        let said = writeln!(io::stdout(), "{BUILD}");
        return if said.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let outcome = match config(&arguments) {
        None => Err(USAGE.to_owned()),
        Some(config) => {
            logging::init(Format::Auto);
            run_process(config).map_err(|error| format!("error: {}", chain(&error)))
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(text) => {
            // There is nobody else to tell.
            let _unheard = writeln!(io::stderr(), "{text}");
            ExitCode::FAILURE
        }
    }
}

/// The arguments are those of `atoll sidecar`, whose first one names the subcommand.
fn config(arguments: &[OsString]) -> Option<Config> {
    let value = |flag: &str| arguments.iter().skip_while(|argument| *argument != flag).nth(1);
    let instance: InstanceId = value("--instance")?.to_str()?.parse().ok()?;
    let config = Config::new(value("--socket")?.into(), instance);
    let listen: IpAddr =
        value("--listen").map_or(Some(config.listen), |listen| listen.to_str()?.parse().ok())?;
    Some(Config { listen, ..config })
}
