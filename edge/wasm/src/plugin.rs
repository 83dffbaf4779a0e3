//! What all workers share of a filter.

use crate::error::ModuleError;
use crate::message::FieldAccess;
use crate::telemetry::Telemetry;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use wasmi::{CompilationMode, Config, EnforcedLimits, Engine};

const STACK_BYTES_MAX: usize = 256 * 1024;
/// Each worker needs two at a time.
const CACHED_STACKS_MAX: usize = 16;

/// A validated module, translated for the interpreter. Clones share it.
#[derive(Debug, Clone)]
pub struct Module(pub(crate) wasmi::Module);

impl Module {
    /// Validates and translates a module. Blocks for a time that is proportional to the size.
    ///
    /// # Errors
    /// Why the bytes are no plugin.
    pub fn compile(bytes: &[u8]) -> Result<Self, ModuleError> {
        if !bytes.starts_with(b"\0asm") {
            return Err(ModuleError::NotWasm);
        }
        let mut config = Config::default();
        config
            .consume_fuel(true)
            .ignore_custom_sections(true)
            .compilation_mode(CompilationMode::Eager)
            .enforced_limits(EnforcedLimits::strict())
            .set_max_stack_height(STACK_BYTES_MAX)
            .set_max_cached_stacks(CACHED_STACKS_MAX);
        // An engine frees its code only as a whole, so each module has its own.
        let module = wasmi::Module::new(&Engine::new(&config), bytes)
            .map_err(|error| ModuleError::Invalid(error.to_string()))?;
        let is_plugin = ["proxy_abi_version_0_2_1", "proxy_abi_version_0_2_0"]
            .iter()
            .any(|name| module.get_export(name).is_some());
        if is_plugin { Ok(Self(module)) } else { Err(ModuleError::OtherAbi) }
    }
}

/// A module with its configuration. Each worker has one VM for each `Arc` of it.
pub struct Plugin {
    /// The property `plugin_name`.
    pub name: String,
    /// The organization whose fuel and memory budgets it uses.
    pub org: String,
    /// The compiled code.
    pub module: Module,
    /// The plugin configuration for `proxy_on_configure`.
    pub config: String,
    /// The properties `secrets.NAME`.
    pub secrets: BTreeMap<String, String>,
    /// What it may do with a field, by the name in lower case.
    pub access: fn(&str) -> FieldAccess,
    /// The sink for the plugin's logs and metrics.
    pub telemetry: Arc<Telemetry>,
}

impl fmt::Debug for Plugin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plugin").field("name", &self.name).field("org", &self.org).finish_non_exhaustive()
    }
}
