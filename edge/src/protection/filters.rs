//! A WebAssembly filter in the form in which it is applied, and what it may do to header fields.

use super::activity::App;
use super::modules::{ModuleSlot, Modules};
use arc_swap::ArcSwapOption;
use atoll_model::SecretName;
use atoll_model::protection::FilterRule;
use atoll_proxy::http::headers;
use atoll_wasm::{FieldAccess, FilterError, Module, ModuleError, Plugin, Runtime, Telemetry};
use atoll_wire::node::FilterTrial;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Filter {
    pub(crate) spec: FilterRule,
    pub(crate) module: Arc<ModuleSlot>,
    telemetry: Arc<Telemetry>,
    /// Made at the first request, and again when a secret has changed.
    plugin: ArcSwapOption<Plugin>,
}

impl Filter {
    /// `None` if the rule names no module.
    pub(super) fn new(spec: &FilterRule, app: &App, modules: &Modules) -> Option<Self> {
        let bundle = spec.bundle.as_ref()?;
        // Bundles are fetched in the name of a service. For a module, only the app counts.
        let module = modules.want(format!("{}/filter", app.name).parse().ok()?, bundle);
        let telemetry = app.filter_telemetry(spec.name(), &bundle.digest);
        Some(Self { spec: spec.clone(), module, telemetry, plugin: ArcSwapOption::empty() })
    }

    /// The plugin with the present values of its secrets. The error says what the edge lacks.
    pub(crate) fn plugin<'s>(
        &self,
        org: &str,
        secret: impl Fn(&SecretName) -> Result<&'s str, String>,
    ) -> Result<Arc<Plugin>, String> {
        let names = &self.spec.secrets;
        let is_current = |plugin: &Arc<Plugin>| {
            names
                .values()
                .zip(plugin.secrets.values())
                .all(|(name, value)| secret(name).is_ok_and(|now| now == value))
        };
        if let Some(plugin) = self.plugin.load_full().filter(is_current) {
            return Ok(plugin);
        }
        let plugin = Arc::new(Plugin {
            name: self.spec.name().to_owned(),
            org: org.to_owned(),
            module: self.module.get()?.clone(),
            config: self.spec.config.clone(),
            secrets: names
                .iter()
                .map(|(key, name)| Ok((key.clone(), secret(name)?.to_owned())))
                .collect::<Result<_, String>>()?,
            access: field_access,
            telemetry: Arc::clone(&self.telemetry),
        });
        self.plugin.store(Some(Arc::clone(&plugin)));
        Ok(plugin)
    }
}

fn field_access(name: &str) -> FieldAccess {
    match name {
        "content-length" | "transfer-encoding" => FieldAccess::Derived,
        // The edge may have verified it, and the app may rely on that.
        "authorization" => FieldAccess::Removable,
        "x-request-id" | "cache-status" | "proxy-status" => FieldAccess::ReadOnly,
        // In a request, these are still what the client claims.
        _ if headers::is_untrusted(name) => FieldAccess::Hidden,
        _ if headers::is_framing(name) => FieldAccess::ReadOnly,
        _ => FieldAccess::Writable,
    }
}

/// Why a filter does not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TrialError {
    #[error(transparent)]
    Compile(#[from] ModuleError),
    #[error(transparent)]
    Start(#[from] FilterError),
}

/// Compiles and starts a filter on a blocking thread.
pub(crate) fn trial(trial: &FilterTrial) -> Result<(), TrialError> {
    let plugin = Plugin {
        name: trial.name.clone(),
        org: String::new(),
        module: Module::compile(&trial.module)?,
        config: trial.config.clone(),
        secrets: trial.secrets.clone(),
        access: field_access,
        telemetry: Arc::default(),
    };
    Ok(tokio::runtime::Handle::current().block_on(Runtime::trial(plugin))?)
}
