//! Checks the variables that refer to other values.

use super::Faults;
use atoll_model::variable::{ENVIRONMENT_NAME_RULE, is_file_name};
use atoll_model::{ServiceName, ServiceSpec};

pub(super) fn check(service: &ServiceName, spec: &ServiceSpec, faults: &mut Faults) {
    for variable in spec.secrets.keys().filter(|variable| !is_file_name(variable)) {
        faults.add(format!("services.{service}.secrets.{}", variable.escape_debug()), ENVIRONMENT_NAME_RULE);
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
