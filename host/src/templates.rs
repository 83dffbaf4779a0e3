//! Fills in the variables that refer to secrets and other variables. The results are never written to disk.

use crate::secrets::SecretVariables;
use atoll_model::{SecretName, SecretUse, ServiceSpec, VariableTemplate};
use std::collections::BTreeMap;

/// The folder with a file for each secret that templates refer to, within the instance's folder.
pub(crate) const SECRETS: &str = "template-secrets";

/// The secrets that the service's templates refer to, each under its own name.
pub(crate) fn secrets(spec: &ServiceSpec) -> SecretVariables {
    let used = |name: &SecretName| (name.to_string(), SecretUse { secret: name.clone(), file: false });
    spec.templates.values().flat_map(VariableTemplate::secrets).map(used).collect()
}

/// The values of the templates whose secrets are all in `secrets`. `own` has the platform's variables.
pub(crate) fn render(
    spec: &ServiceSpec,
    own: &BTreeMap<String, String>,
    secrets: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let secret = |name: &SecretName| secrets.get(name.as_str()).map(String::as_str);
    // A job has the templates of its service, but no `PORT`.
    let variable = |name: &str| own.get(name).or_else(|| spec.env.get(name)).map_or("", String::as_str);
    let values = spec.templates.iter();
    values.filter_map(|(name, template)| Some((name.clone(), template.render(secret, variable)?))).collect()
}
