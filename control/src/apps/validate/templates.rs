//! Checks the variables that refer to other values.

use super::Faults;
use atoll_model::variable::{ENVIRONMENT_NAME_RULE, is_file_name, variable_of_secret};
use atoll_model::{ServiceName, ServiceSpec, VariableTemplate};

pub(super) fn check(service: &ServiceName, spec: &ServiceSpec, faults: &mut Faults) {
    for variable in spec.secrets.keys().filter(|variable| !is_file_name(variable)) {
        faults.add(format!("services.{service}.secrets.{}", variable.escape_debug()), ENVIRONMENT_NAME_RULE);
    }
    for name in spec.app_variables.iter().map(variable_of_secret) {
        let in_template = |template: &VariableTemplate| template.variables().any(|used| used == name);
        let use_of_it = if spec.secrets.get(name).is_some_and(|used| used.file) {
            "it gets that as a file"
        } else if spec.has_in_command(name) {
            "a command has it, and everybody on the host can read command lines"
        } else if spec.templates.values().any(in_template) {
            "another variable refers to it"
        } else {
            continue;
        };
        let message = format!(
            "the app's variable {name} can't override that of `{service}`: {use_of_it}. Set it only in the manifest"
        );
        faults.add(format!("services.{service}.app_variables"), message);
    }
    let is_not_plain = |name: &&str| spec.secrets.contains_key(*name) || spec.templates.contains_key(*name);
    for (variable, template) in &spec.templates {
        let at = format!("services.{service}.templates.{variable}");
        if spec.env.contains_key(variable) || spec.secrets.contains_key(variable) {
            faults.add(at, "it is also in `env` or `secrets`: set it once");
        } else if let Some(name) = template.variables().find(is_not_plain) {
            faults.add(at, format!("`${{var:{name}}}` must name a variable of `env` or of the platform"));
        }
    }
}
