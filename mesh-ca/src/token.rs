//! Join tokens. A token can be used once, expires, and is bound to roles and a site. It contains the fingerprint of the
//! CA that the joining node must find.

use crate::error::CaError;
use crate::issue::random;
use atoll_identity::fingerprint;
use atoll_model::{NodeName, RegionName, Roles, SiteName};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

const VERSION: &str = "atl1";
const ID_BYTES: usize = 8;
const SECRET_BYTES: usize = 32;

/// A token in the form that an operator passes on: `atl1.<id>.<secret>.<CA fingerprint>`.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// Identifies the token's record, in hex. Not secret.
    pub id: String,
    /// 32 random bytes.
    secret: [u8; SECRET_BYTES],
    /// SHA-256 of the CA's root certificate.
    pub ca_fingerprint: [u8; 32],
}

impl fmt::Debug for JoinToken {
    /// Omits the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("id", &self.id).finish_non_exhaustive()
    }
}

impl fmt::Display for JoinToken {
    /// Writes the whole token, including the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secret = BASE64URL_NOPAD.encode(&self.secret);
        write!(f, "{VERSION}.{}.{secret}.{}", self.id, HEXLOWER.encode(&self.ca_fingerprint))
    }
}

/// The text is not a join token. The error does not repeat it, since it may contain a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not a join token: it has the form atl1.<id>.<secret>.<CA fingerprint>; was all of it copied?"
)]
pub struct TokenFormatError;

impl FromStr for JoinToken {
    type Err = TokenFormatError;

    fn from_str(text: &str) -> Result<Self, TokenFormatError> {
        let parts: Vec<&str> = text.trim().split('.').collect();
        let [VERSION, id, secret, fingerprint] = parts.as_slice() else {
            return Err(TokenFormatError);
        };
        let is_id = HEXLOWER.decode(id.as_bytes()).is_ok_and(|bytes| bytes.len() == ID_BYTES);
        let secret = BASE64URL_NOPAD.decode(secret.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
        let fingerprint =
            HEXLOWER.decode(fingerprint.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
        match (secret, fingerprint) {
            (Some(secret), Some(ca_fingerprint)) if is_id => {
                Ok(Self { id: (*id).to_owned(), secret, ca_fingerprint })
            }
            _ => Err(TokenFormatError),
        }
    }
}

/// A token with the addresses of control's node plane, which is all that `atoll join` needs:
/// `<token>.<addresses, base64url>`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressedToken {
    pub token: JoinToken,
    /// At least one.
    pub control: Vec<SocketAddr>,
}

impl fmt::Display for AddressedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<String> = self.control.iter().map(ToString::to_string).collect();
        // Ends with a comma, so that a token that was cut short is not taken for one with another port.
        write!(f, "{}.{}", self.token, BASE64URL_NOPAD.encode((addresses.join(",") + ",").as_bytes()))
    }
}

impl FromStr for AddressedToken {
    type Err = TokenFormatError;

    fn from_str(text: &str) -> Result<Self, TokenFormatError> {
        let (token, addresses) = text.trim().rsplit_once('.').ok_or(TokenFormatError)?;
        let addresses = BASE64URL_NOPAD.decode(addresses.as_bytes()).map_err(|_| TokenFormatError)?;
        let addresses = String::from_utf8(addresses).map_err(|_| TokenFormatError)?;
        let addresses = addresses.strip_suffix(',').ok_or(TokenFormatError)?;
        let control = addresses.split(',').map(str::parse).collect::<Result<_, _>>();
        Ok(Self { token: token.parse()?, control: control.map_err(|_| TokenFormatError)? })
    }
}

/// What a new token permits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenGrant {
    /// The roles that the node gets.
    pub roles: Roles,
    /// The site where the node is.
    pub site: SiteName,
    /// The site's region.
    pub region: RegionName,
    /// The only node name that may join with the token; `None`: any.
    pub node: Option<NodeName>,
    /// When the token expires, ms since 1970.
    pub expires_ms: u64,
}

/// What the store keeps about a token. It does not contain the secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// The token's id, in hex.
    pub id: String,
    /// SHA-256 of the secret, in hex.
    pub secret_hash: String,
    /// The roles that the node gets.
    pub roles: Roles,
    /// The site where the node is.
    pub site: SiteName,
    /// The site's region.
    pub region: RegionName,
    /// The only node name that may join with the token; `None`: any.
    pub node: Option<NodeName>,
    /// When the token was created, ms since 1970.
    pub created_ms: u64,
    /// When the token expires, ms since 1970.
    pub expires_ms: u64,
    /// The node that joined with the token. The transaction that sets it must also have read it as `None`.
    pub used_by: Option<TokenUse>,
}

/// The use of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenUse {
    /// The node that joined.
    pub node: NodeName,
    /// When the node joined, ms since 1970.
    pub at_ms: u64,
}

/// What a joining node requests. `None` accepts the token's value.
#[derive(Debug, Clone, Copy)]
pub struct JoinWish<'a> {
    /// The node's name.
    pub node: &'a NodeName,
    /// The node's configured roles.
    pub roles: Option<Roles>,
    /// The node's configured site.
    pub site: Option<&'a SiteName>,
}

/// Why a token is rejected. This is for the log; the joining node only gets [`TokenRefusal::PUBLIC`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenRefusal {
    /// There is no token with this id.
    #[error("no token has this id")]
    Unknown,
    /// The id is correct, but the secret is not.
    #[error("the secret is wrong")]
    Secret,
    /// A node has already joined with the token.
    #[error("the token was used by {0}")]
    Used(NodeName),
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// The token is bound to another node name.
    #[error("the token is for the node {0}")]
    Node(NodeName),
    /// The token does not permit all requested roles.
    #[error("the token is for the roles {0}")]
    Roles(Roles),
    /// The token is for another site.
    #[error("the token is for the site {0}")]
    Site(SiteName),
}

impl TokenRefusal {
    /// The message for every rejected node. It is always the same, so that tokens can't be probed.
    pub const PUBLIC: &'static str = "the join token is not valid for this node: it is wrong, used, expired, or for another node, site or role; control's log says which";
}

/// Creates a token, and the record to store for it.
pub fn create(
    grant: TokenGrant,
    ca_fingerprint: [u8; 32],
    now_ms: u64,
) -> Result<(JoinToken, TokenRecord), CaError> {
    let id = HEXLOWER.encode(&random::<ID_BYTES>()?);
    let token = JoinToken { id, secret: random()?, ca_fingerprint };
    let TokenGrant { roles, site, region, node, expires_ms } = grant;
    let record = TokenRecord {
        id: token.id.clone(),
        secret_hash: HEXLOWER.encode(&fingerprint(&token.secret)),
        roles,
        site,
        region,
        node,
        created_ms: now_ms,
        expires_ms,
        used_by: None,
    };
    Ok((token, record))
}

/// Checks whether a node may join with `presented`. `record` is what the store has for the token's id. The caller must
/// set [`TokenRecord::used_by`] in the transaction that read the record.
pub fn check(
    record: Option<&TokenRecord>,
    presented: &JoinToken,
    wish: &JoinWish<'_>,
    now_ms: u64,
) -> Result<(), TokenRefusal> {
    // Also hash the secret if there is no record, so that timing does not reveal which ids exist.
    let hash = HEXLOWER.encode(&fingerprint(&presented.secret));
    let Some(record) = record.filter(|record| record.id == presented.id) else {
        return Err(TokenRefusal::Unknown);
    };
    verify_slices_are_equal(hash.as_bytes(), record.secret_hash.as_bytes())
        .map_err(|_| TokenRefusal::Secret)?;
    if let Some(used_by) = &record.used_by {
        return Err(TokenRefusal::Used(used_by.node.clone()));
    }
    if now_ms >= record.expires_ms {
        return Err(TokenRefusal::Expired);
    }
    match (&record.node, wish.roles, wish.site) {
        (Some(node), _, _) if node != wish.node => Err(TokenRefusal::Node(node.clone())),
        (_, Some(roles), _) if !record.roles.covers(roles) => Err(TokenRefusal::Roles(record.roles)),
        (_, _, Some(site)) if *site != record.site => Err(TokenRefusal::Site(record.site.clone())),
        _ => Ok(()),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use atoll_model::Role;

    fn made(node: Option<&str>) -> (JoinToken, TokenRecord) {
        let grant = TokenGrant {
            roles: Roles::NONE.with(Role::Edge),
            site: "fra1".parse().unwrap(),
            region: "fra".parse().unwrap(),
            node: node.map(|node| node.parse().unwrap()),
            expires_ms: 2_000,
        };
        create(grant, [7; 32], 1_000).unwrap()
    }

    fn wish(node: &NodeName) -> JoinWish<'_> {
        JoinWish { node, roles: None, site: None }
    }

    #[test]
    fn tokens_come_back_and_hide_their_secret() {
        let (token, record) = made(None);
        let text = token.to_string();
        assert_eq!(text.parse::<JoinToken>().unwrap(), token);
        assert_eq!(format!(" {text}\n").parse::<JoinToken>().unwrap(), token);
        let secret = text.split('.').nth(2).unwrap();
        assert!(!format!("{token:?} {record:?}").contains(secret));
        assert!(!serde_json::to_string(&record).unwrap().contains(secret));
        for bad in [
            "",
            "atl1",
            "atl2.0011223344556677.x.y",
            &text[..text.len() - 1],
            &format!("{text}.x"),
            &text.to_uppercase(),
        ] {
            assert!(bad.parse::<JoinToken>().is_err(), "{bad}");
        }
    }

    #[test]
    fn an_addressed_token_is_whole_or_refused() {
        let control = vec!["[2001:db8::1]:7401".parse().unwrap()];
        let token = AddressedToken { token: made(None).0, control };
        let text = token.to_string();
        assert_eq!(text.parse::<AddressedToken>().unwrap(), token);
        for length in 0..text.len() {
            assert!(text[..length].parse::<AddressedToken>().is_err(), "{length}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_text_is_a_token_only_as_it_is_written(text in "(atl1\\.[0-9a-f]{15,17}\\.[A-Za-z0-9_-]{42,44}\\.[0-9a-f]{63,65})|.{0,80}") {
            if let Ok(token) = text.parse::<JoinToken>() {
                proptest::prop_assert_eq!(token.to_string(), text.trim());
            }
        }
    }

    #[test]
    fn each_refusal_has_its_reason() {
        let (token, record) = made(Some("fra1-edge"));
        let (other, other_record) = made(None);
        let edge: NodeName = "fra1-edge".parse().unwrap();
        let host: NodeName = "fra1-host".parse().unwrap();
        assert_eq!(check(Some(&record), &token, &wish(&edge), 1_999), Ok(()));
        assert_eq!(check(None, &token, &wish(&edge), 0), Err(TokenRefusal::Unknown));
        assert_eq!(check(Some(&other_record), &token, &wish(&edge), 0), Err(TokenRefusal::Unknown));
        let forged = JoinToken { id: token.id.clone(), ..other };
        assert_eq!(check(Some(&record), &forged, &wish(&edge), 0), Err(TokenRefusal::Secret));
        assert_eq!(check(Some(&record), &token, &wish(&edge), 2_000), Err(TokenRefusal::Expired));
        assert_eq!(check(Some(&record), &token, &wish(&host), 0), Err(TokenRefusal::Node(edge.clone())));
        let more = Roles::NONE.with(Role::Edge).with(Role::Control);
        let wanted = JoinWish { roles: Some(more), ..wish(&edge) };
        assert_eq!(check(Some(&record), &token, &wanted, 0), Err(TokenRefusal::Roles(record.roles)));
        let was = "was1".parse().unwrap();
        let wanted = JoinWish { site: Some(&was), ..wish(&edge) };
        assert_eq!(check(Some(&record), &token, &wanted, 0), Err(TokenRefusal::Site(record.site.clone())));
        let used = TokenRecord { used_by: Some(TokenUse { node: edge.clone(), at_ms: 1 }), ..record };
        assert_eq!(check(Some(&used), &token, &wish(&edge), 0), Err(TokenRefusal::Used(edge.clone())));
    }
}
