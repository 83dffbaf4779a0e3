//! The variables of the node that builds inherit: its proxy, its package registries and its CAs.

use crate::builder::CA_VARIABLES;
use std::collections::BTreeMap;
use std::path::Path;

const INHERITED: [&str; 19] = [
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "PIP_INDEX_URL",
    "PIP_EXTRA_INDEX_URL",
    "PIP_TRUSTED_HOST",
    "UV_DEFAULT_INDEX",
    "UV_INDEX_URL",
    "NPM_CONFIG_REGISTRY",
    "npm_config_registry",
    "YARN_NPM_REGISTRY_SERVER",
    "COREPACK_NPM_REGISTRY",
    "GOPROXY",
    "GOSUMDB",
    "JAVA_HOME",
    "SSL_CERT_DIR",
];
/// Where version managers keep their toolchains. They would look in the build's own home folder.
const TOOLCHAINS: [(&str, &str); 4] = [
    ("RUSTUP_HOME", ".rustup"),
    ("ASDF_DATA_DIR", ".asdf"),
    ("MISE_DATA_DIR", ".local/share/mise"),
    ("VOLTA_HOME", ".volta"),
];

/// `own` reads a variable of the node.
pub(super) fn inherited(
    own: impl Fn(&str) -> Option<String>,
    is_isolated: bool,
    has_sandbox: bool,
) -> BTreeMap<String, String> {
    let inherit = |name: &str| {
        // Tenants must not get the operator's passwords. Without a sandbox they could read them anyway.
        let mut value = own(name).filter(|value| !(has_sandbox && value.contains('@')))?;
        if is_isolated {
            for loopback in ["//127.0.0.1:", "//localhost:", "@127.0.0.1:", "@localhost:"] {
                let before = loopback.trim_end_matches(|char| char != '/' && char != '@');
                value = value.replace(loopback, &format!("{before}host.internal:"));
            }
        }
        Some((name.to_owned(), value))
    };
    let toolchain = |(name, folder): (&str, &str)| {
        let usual = || {
            Some(format!("{}/{folder}", own("HOME")?))
                .filter(|folder| !has_sandbox && Path::new(folder).is_dir())
        };
        Some((name.to_owned(), own(name).or_else(usual)?))
    };
    let variables = INHERITED.into_iter().chain(CA_VARIABLES).filter_map(inherit);
    variables.chain(TOOLCHAINS.into_iter().filter_map(toolchain)).collect()
}

/// Gives `SSL_CERT_FILE` to the tools that read only a variable of their own, such as Node.
pub(super) fn share_authorities(variables: &mut BTreeMap<String, String>) {
    let Some(file) = variables.get("SSL_CERT_FILE").cloned() else { return };
    for name in CA_VARIABLES {
        variables.entry(name.to_owned()).or_insert_with(|| file.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_variable_names_the_cas_of_all_tools() {
        let pairs = [("SSL_CERT_FILE", "/all.pem"), ("PIP_CERT", "/pip.pem")];
        let mut variables = BTreeMap::from(pairs.map(|(name, file)| (name.to_owned(), file.to_owned())));
        share_authorities(&mut variables);
        assert_eq!([&variables["NODE_EXTRA_CA_CERTS"], &variables["PIP_CERT"]], ["/all.pem", "/pip.pem"]);
    }

    #[test]
    fn a_build_gets_the_registries_but_no_passwords() {
        let own = |name: &str| match name {
            "PIP_INDEX_URL" => Some("http://localhost:3141/simple".to_owned()),
            "HTTPS_PROXY" => Some("http://me:secret@proxy:3128".to_owned()),
            _ => None,
        };
        let values = |is_isolated, has_sandbox| {
            inherited(own, is_isolated, has_sandbox).into_values().collect::<Vec<_>>()
        };
        assert_eq!(values(true, true), ["http://host.internal:3141/simple"]);
        assert_eq!(values(false, false), ["http://me:secret@proxy:3128", "http://localhost:3141/simple"]);
    }
}
