//! Packs the modules of WebAssembly filters, each as a bundle of its own.

use crate::failure::{Failure, Outcome};
use crate::out;
use atoll_bundle::{PackedBundle, pack};
use atoll_manifest::{Manifest, ManifestError};
use atoll_model::files::Files;
use atoll_model::protection::FilterRule;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// The bundles by [`FilterRule::wasm`].
pub(super) fn bundles(manifest: &Manifest) -> Outcome<BTreeMap<&str, Arc<PackedBundle>>> {
    let mut bundles = BTreeMap::new();
    for (number, host) in manifest.hosts.iter().enumerate() {
        for filter in &host.protection.filters {
            let packed = bundle(&manifest.folder, filter).map_err(|what| {
                let error =
                    ManifestError { key: "host.filter.wasm".to_owned(), ..manifest.host_error(number, what) };
                Failure::usage(out::harmless(&error.to_string()))
            })?;
            bundles.insert(filter.wasm.as_str(), Arc::new(packed));
        }
    }
    Ok(bundles)
}

/// The error is a message for the developer.
fn bundle(folder: &Path, filter: &FilterRule) -> Result<PackedBundle, String> {
    let unreadable = |why: &dyn std::fmt::Display| format!("cannot read `{}`: {why}", filter.wasm);
    let [folder, file] = [folder.to_owned(), folder.join(&filter.wasm)].map(|path| path.canonicalize());
    let file = file.map_err(|error| unreadable(&error) + "; build it first")?;
    // A pushed manifest must not reach other files of the machine that deploys it.
    if !folder.is_ok_and(|folder| file.starts_with(folder)) {
        return Err(unreadable(&"it is outside of the manifest's folder"));
    }
    filter.size_fault(file.metadata().map_err(|error| unreadable(&error))?.len()).map_or(Ok(()), Err)?;
    let name =
        file.file_name().unwrap_or_default().to_string_lossy().parse().map_err(|error| unreadable(&error))?;
    let files = Files { listed: vec![name], left_out: Vec::new() };
    pack(file.parent().unwrap_or(&file), &files, &mut |_| {}).map_err(|error| unreadable(&error))
}
