//! Verifies credentials: passwords, API keys, signed tokens, and sign-ins with OpenID Connect.
//!
//! It does not know which request needs which credentials; the edge does. Only [`Provider`] and [`Client`] do I/O. The
//! rest takes the time as an argument.

mod cipher;
mod client;
mod credentials;
mod edge_key;
mod jwks;
mod oauth;
mod oidc;
mod provider;
mod token;
mod user;

pub use client::Client;
pub use credentials::{ApiKeys, PasswordCheck, Passwords, SlowCheck, check_secret, refuse_hashes};
pub use edge_key::{EdgeKey, OpenedSecret};
pub use oauth::{DeviceAuthorization, OAuthClient, OAuthError, ProviderTokens, code_challenge};
pub use oidc::{CALLBACK_PATH, CookieJar, Login, RelyingParty, SIGN_OUT_PATH, SignInError};
pub use provider::{Provider, Providers};
pub use token::{TokenError, issuer_of};
pub use user::{User, fits};

/// The beginning of the names of the cookies that edges set for themselves. Browsers accept such names only from the
/// host itself, over HTTPS, so no other app in the zone can plant one.
pub const COOKIE_PREFIX: &str = "__Host-atoll-";
/// The same for cookies of one path, which such names don't allow. Their values are sealed, and bound to one of the others.
pub const SCOPED_COOKIE_PREFIX: &str = "__Secure-atoll-";

/// Shortens a stranger's text, and makes it safe for a log and for a quoted string.
fn shown(text: &str) -> String {
    let plain = |c: char| if c == ' ' || c.is_ascii_graphic() && c != '"' && c != '\\' { c } else { '?' };
    text.chars().take(120).map(plain).collect()
}
