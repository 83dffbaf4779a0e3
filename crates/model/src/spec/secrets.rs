//! The secrets that a service names. Every other list of them is a selection from the one in this file.

use super::{CheckKind, ServiceSpec};
use crate::names::SecretName;
use crate::template::VariableTemplate;
use crate::variable::variable_of_secret;

/// The kind of field in which a service names a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretField {
    /// A variable has the value, alone or in a template.
    Variable,
    /// A variable has the path of a file with the value.
    File,
    /// The password of the image's registry.
    Registry,
    /// A header that the sidecar adds to outbound requests.
    Egress,
    /// The CA or the credentials of a service catalog.
    Catalog,
    /// The CA, the certificate or the key for external endpoints.
    EndpointTls,
    /// The headers for the app's telemetry collector.
    Collector,
}

/// Lists a service's references to secrets. It is a macro so that shared and mutable references come from one list.
macro_rules! references {
    ($spec:ident, $iter:ident, $of_template:path $(, $mutable:tt)?) => {{
        let variables = $spec.secrets.$iter().map(|(_, used)| {
            (if used.file { SecretField::File } else { SecretField::Variable }, &$($mutable)? used.secret)
        });
        let templates = $spec.templates.$iter().flat_map(|(_, template)| $of_template(template));
        let registry = $spec.image.$iter().flat_map(|image| &$($mutable)? image.password);
        let egress = $spec.egress_fields.$iter().map(|field| &$($mutable)? field.secret);
        let catalogs = $spec.catalogs.$iter().flat_map(|one| one.ca.$iter().chain(one.secret.$iter()));
        let tls = $spec.endpoint_tls.$iter();
        let tls = tls.flat_map(|tls| tls.ca.$iter().chain(tls.cert.$iter()).chain(tls.key.$iter()));
        let collector = $spec.telemetry.$iter().flat_map(|telemetry| &$($mutable)? telemetry.headers);
        variables
            .chain($spec.app_variables.$iter().map(|name| (SecretField::Variable, name)))
            .chain(templates.map(|name| (SecretField::Variable, name)))
            .chain(registry.map(|name| (SecretField::Registry, name)))
            .chain(egress.map(|name| (SecretField::Egress, name)))
            .chain(catalogs.map(|name| (SecretField::Catalog, name)))
            .chain(tls.map(|name| (SecretField::EndpointTls, name)))
            .chain(collector.map(|name| (SecretField::Collector, name)))
    }};
}

impl ServiceSpec {
    /// Every secret that it names, once for each field.
    pub fn secret_references(&self) -> impl Iterator<Item = (SecretField, &SecretName)> {
        references!(self, iter, VariableTemplate::secrets)
    }

    /// Like [`Self::secret_references`], to rename them.
    pub fn secret_references_mut(&mut self) -> impl Iterator<Item = (SecretField, &mut SecretName)> {
        references!(self, iter_mut, VariableTemplate::secrets_mut, mut)
    }

    /// The secrets in its variables.
    pub fn variable_secrets(&self) -> impl Iterator<Item = &SecretName> {
        self.secrets_in(|field| matches!(field, SecretField::Variable | SecretField::File))
    }

    /// The secrets that its instances depend on. Nodes fetch the one of a collector again by themselves.
    pub fn instance_secrets(&self) -> impl Iterator<Item = &SecretName> {
        self.secrets_in(|field| field != SecretField::Collector)
    }

    /// The secrets with which gateways reach it.
    pub fn gateway_secrets(&self) -> impl Iterator<Item = &SecretName> {
        self.secrets_in(|field| matches!(field, SecretField::Catalog | SecretField::EndpointTls))
    }

    fn secrets_in(&self, selects: fn(SecretField) -> bool) -> impl Iterator<Item = &SecretName> {
        self.secret_references().filter_map(move |(field, name)| selects(field).then_some(name))
    }

    /// Whether a variable of the app overrides this one.
    #[must_use]
    pub fn has_app_variable(&self, variable: &str) -> bool {
        self.app_variables.iter().any(|name| variable_of_secret(name) == variable)
    }

    /// Whether one of its commands has `$NAME` or `${NAME}`.
    #[must_use]
    pub fn has_in_command(&self, variable: &str) -> bool {
        let checks = self.checks.iter().flat_map(|check| match &check.kind {
            CheckKind::Exec { run } => run.as_slice(),
            _ => &[],
        });
        let commands = self.run.iter().chain(&self.release_command).chain(&self.scrub_command);
        let commands = commands.chain(&self.backup.before).chain(checks).chain(self.container.texts());
        let mut words = commands.chain(self.scaling.queue.iter().flat_map(|queue| &queue.length));
        let names_it = |text: &str| {
            let is_end = |char: char| !char.is_ascii_alphanumeric() && char != '_';
            text.trim_start_matches('{').split(is_end).next() == Some(variable)
        };
        words.any(|word| word.split("$$").any(|part| part.split('$').skip(1).any(names_it)))
    }

    /// Whether the variable's value contains a secret, so that no command line may have it.
    #[must_use]
    pub fn is_secret_value(&self, variable: &str) -> bool {
        self.secrets.get(variable).is_some_and(|used| !used.file)
            || self.templates.get(variable).is_some_and(VariableTemplate::has_secrets)
    }
}
