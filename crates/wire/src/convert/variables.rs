//! Variables whose values the host fills in: secrets, and templates.

use super::SpecError;
use crate::record;
use atoll_model::variable::variable_of_secret;
use atoll_model::{SecretUse, ServiceSpec, VariableTemplate};
use std::collections::BTreeMap;

/// Stands where a template has no secret's name. It is not a valid one, so a host that does not know templates refuses
/// the specification, also where an image has a command of its own.
const NO_NAME: &str = "${…}";

type Variables = (BTreeMap<String, SecretUse>, BTreeMap<String, VariableTemplate>);

pub(super) fn encode(spec: &ServiceSpec) -> BTreeMap<String, record::SecretUse> {
    let secrets = spec.secrets.iter().map(|(variable, used)| {
        let (secret, template) = (used.secret.to_string(), String::new());
        (variable.clone(), record::SecretUse { secret, file: used.file, template })
    });
    let templates = spec.templates.iter().map(|(variable, template)| {
        let (secret, template) = (NO_NAME.to_owned(), template.to_string());
        (variable.clone(), record::SecretUse { secret, file: false, template })
    });
    let of_app = spec.app_variables.iter().map(|name| {
        (
            variable_of_secret(name).to_owned(),
            record::SecretUse { secret: name.to_string(), file: false, template: String::new() },
        )
    });
    // The last entry of a name counts.
    secrets.chain(templates).chain(of_app).collect()
}

pub(super) fn decode(variables: BTreeMap<String, record::SecretUse>) -> Result<Variables, SpecError> {
    let (mut secrets, mut templates) = Variables::default();
    for (variable, used) in variables {
        if used.secret == NO_NAME {
            let Ok(template) = used.template.parse() else { return Err(SpecError::Template(variable)) };
            templates.insert(variable, template);
        } else {
            let Ok(secret) = used.secret.parse() else { return Err(SpecError::Secret(used.secret)) };
            secrets.insert(variable, SecretUse { secret, file: used.file });
        }
    }
    Ok((secrets, templates))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::SecretName;

    #[test]
    fn a_host_that_knows_no_templates_refuses_them() {
        let templates = [("URL".to_owned(), "db://a:${secret:b}@c".parse().unwrap())].into();
        let spec = ServiceSpec { run: vec!["./web".to_owned()], templates, ..ServiceSpec::default() };
        let sent = record::Spec::from(&spec);
        assert!(sent.run.is_empty() && sent.env.is_empty(), "a host without secrets has nothing to run");
        assert!(sent.secrets["URL"].secret.parse::<SecretName>().is_err(), "others can't read it");
        assert_eq!(ServiceSpec::try_from(sent).unwrap(), spec);
    }
}
