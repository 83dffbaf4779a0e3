//! Gets the values of the variables that a new app needs.

use crate::args::LaunchArgs;
use crate::commands::env::{self, Variables};
use crate::commands::secrets::read_text;
use crate::failure::Outcome;
use crate::out;
use atoll_detect::RequiredVariable;

/// The variables of the command line. `--env` overrides the file.
pub(super) async fn given(args: &LaunchArgs) -> Outcome<Variables> {
    let mut values = args.env_file.as_deref().map(env::from_file).transpose()?.unwrap_or_default();
    values.extend(env::from_arguments(&args.env).await?);
    Ok(values)
}

/// Asks for the required variables that have no value yet, and names those that still lack one.
pub(super) async fn complete(
    values: &mut Variables,
    stored: &[String],
    required: &[RequiredVariable],
    asks: bool,
) -> Outcome {
    for variable @ RequiredVariable { name, .. } in required {
        if values.contains_key(name) || stored.iter().any(|known| known == name.as_str()) {
            continue;
        }
        let what = out::harmless(&variable.to_string());
        if asks {
            out::note(&what);
            values
                .extend(Some((name.clone(), read_text(name).await?)).filter(|(_, value)| !value.is_empty()));
        }
        if !values.contains_key(name) {
            let what = if asks { format!("{name} has no value") } else { what };
            out::note(&format!("warning: {what}; set it with `atoll env set {name}`"));
        }
    }
    Ok(())
}
