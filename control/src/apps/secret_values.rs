//! Opens stored secrets, and finds those that a deploy lacks.

use super::fault::Fault;
use crate::state::store::Change;
use crate::state::store::objects::Secret;
use crate::state::store::seal::{Sealer, UnsealError};
use atoll_model::{OrgName, SecretName, ServiceName, ServiceSpec};

pub(super) fn purpose(org: &OrgName, name: &SecretName) -> String {
    format!("secret {}", Secret::tail(org, name))
}

/// Decrypts a secret's value.
pub(crate) fn open(sealer: &Sealer, secret: &Secret) -> Result<Vec<u8>, UnsealError> {
    sealer.unseal(&purpose(&secret.org, &secret.name), &secret.sealed)
}

/// Says what to do about a secret that does not exist.
pub(crate) fn missing(name: &SecretName) -> String {
    format!("there is no secret `{name}`: set it with `atoll secrets set {name}`")
}

/// Finds the secrets of a specification that do not exist, or can't be used as it says.
pub(crate) fn faults(
    change: &Change<'_>,
    org: &OrgName,
    service: &ServiceName,
    spec: &ServiceSpec,
) -> Vec<Fault> {
    let fault = |variable: &String, message: String| Fault {
        field: format!("services.{service}.secrets.{variable}"),
        message,
    };
    let check = |(variable, used): (&String, &atoll_model::SecretUse)| {
        let name = &used.secret;
        match change.get::<Secret>(&Secret::tail(org, name)) {
            None => Some(fault(variable, missing(name))),
            Some(secret) if !secret.is_text && !used.file => Some(fault(
                variable,
                format!(
                    "the secret `{name}` is no text: write `as = \"file\"` beside it, and read it from there"
                ),
            )),
            Some(_) => None,
        }
    };
    let referenced = spec.templates.iter().flat_map(|(variable, template)| {
        template.secrets().map(move |name| (format!("templates.{variable}"), name))
    });
    let further = spec.further_secrets().chain(spec.collector_secret());
    let further = further.map(|(field, name)| (field.to_owned(), name));
    let further = referenced.chain(further).filter_map(|(field, name)| {
        let message = match change.get::<Secret>(&Secret::tail(org, name)) {
            None => missing(name),
            Some(secret) if !secret.is_text => format!("the secret `{name}` is no text: set it again"),
            Some(_) => return None,
        };
        Some(Fault { field: format!("services.{service}.{field}"), message })
    });
    spec.secrets.iter().filter_map(check).chain(further).collect()
}
