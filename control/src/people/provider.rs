//! The operator's OpenID provider, of which control is the client.

use super::refusal::Refusal;
use crate::config::OidcConfig;
use atoll_auth::{Client, OAuthClient, OAuthError, Providers};
use atoll_process::text;
use std::io;
use std::path::Path;
use tokio::sync::Semaphore;

/// Maximum sign-ins that wait for the provider. Anybody can begin one; refreshes don't count.
const SIGN_INS_MAX: usize = 32;
const FILE_BYTES_MAX: u64 = 1024 * 1024;

#[derive(Debug)]
pub(crate) struct IdentityProvider {
    pub config: OidcConfig,
    pub(super) client: OAuthClient,
    sign_ins: Semaphore,
}

impl IdentityProvider {
    /// Reads the files of the configuration. Does not contact the provider, without which control must start too.
    pub(crate) fn open(config: &OidcConfig, consent_by_default: bool) -> io::Result<Self> {
        config.ca.as_deref().map(read).transpose()?;
        let secret = config.client_secret_file.as_deref().map(read).transpose()?;
        let provider = Providers::new(Client::of_operator(config.ca.clone())).of(&config.issuer, None);
        let client = OAuthClient::new(provider, config.client_id.clone(), secret, config.scopes.clone());
        let mut client = client.with_consent_prompt(config.prompts_consent(consent_by_default));
        if let Some(id) = config.device_client_id.clone() {
            client = client
                .with_device_client(id, config.device_client_secret_file.as_deref().map(read).transpose()?);
        }
        Ok(Self { config: config.clone(), client, sign_ins: Semaphore::new(SIGN_INS_MAX) })
    }

    /// Takes a step of a stranger's sign-in.
    pub(crate) async fn ask<'p, T, F: Future<Output = Result<T, OAuthError>>>(
        &'p self,
        step: impl FnOnce(&'p OAuthClient) -> F,
    ) -> Result<T, Refusal> {
        let _turn = self.sign_ins.try_acquire().map_err(|_| Refusal::Busy)?;
        Ok(step(&self.client).await?)
    }
}

fn read(path: &Path) -> io::Result<String> {
    let failed = |why: &dyn std::fmt::Display| io::Error::other(format!("{}: {why}", path.display()));
    let text = text::read_file(path, FILE_BYTES_MAX).map_err(|error| failed(&error))?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty()).ok_or_else(|| failed(&"it is empty"))
}
