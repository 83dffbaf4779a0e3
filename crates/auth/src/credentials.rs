//! Passwords and API keys, as the lines of a secret have them. Errors name a line, and never repeat it.

use crate::cipher::{Block, hash};
use crate::user::User;
use atoll_model::protection::SecretFormat;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use data_encoding::{BASE64, HEXLOWER, HEXLOWER_PERMISSIVE};
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

/// Maximum length of a secret for edges, so that it fits into a record.
const SECRET_BYTES_MAX: usize = 63 * 1024;
/// Anybody can make an edge compute a hash. This one takes about a second.
const BCRYPT_COST_MAX: u32 = 14;
const KEY_BYTES_MIN: usize = 16;

/// Checks that edges can use a secret, and returns its text.
///
/// # Errors
/// What is wrong with it, and what to do.
pub fn check_secret(format: SecretFormat, value: &[u8]) -> Result<String, String> {
    let text = atoll_process::text::decode(value.to_vec()).map_err(|error| error.to_string())?;
    if text.len() > SECRET_BYTES_MAX {
        return Err(format!(
            "edges take at most {} KiB: let a service decide, with `forward`",
            SECRET_BYTES_MAX / 1024
        ));
    }
    match format {
        SecretFormat::Passwords => drop(Passwords::parse(&text)?),
        SecretFormat::ApiKeys => drop(ApiKeys::parse(&text)?),
        SecretFormat::Text => {}
        SecretFormat::ClientSecret if text.trim().lines().count() == 1 => {}
        SecretFormat::ClientSecret => {
            return Err("a client secret is one line, as the provider shows it".to_owned());
        }
    }
    Ok(text)
}

/// Refuses lines that edges would take for plain passwords, although they are hashes: the hash would let in, and the
/// password would not. This is for secrets that are set or deployed. One that is in use goes on working.
///
/// # Errors
/// The first such line.
pub fn refuse_hashes(format: SecretFormat, text: &str) -> Result<(), String> {
    if format != SecretFormat::Passwords {
        return Ok(());
    }
    each_line(text, |line| {
        let password = line.split_once(':').map_or("", |(_, password)| password);
        if is_bcrypt(password)? {
            Ok(())
        } else if is_bcrypt(&password.replace("$$", "$")) == Ok(true) {
            Err("the hash has `$$`, as Compose files need it: write a single `$`")
        } else if is_bcrypt(password.trim_start()) != Ok(false) || looks_like_hash(password.trim_start()) {
            Err(
                "it looks like a hash, and edges verify only bcrypt, right after the colon: make the line with \
                 `htpasswd -nB NAME`",
            )
        } else {
            Ok(())
        }
    })
}

fn looks_like_hash(password: &str) -> bool {
    // nginx allows a comment after another colon, and htdigest has its hash there.
    let (hash, last) = password.split_once(':').unwrap_or((password, ""));
    let is_digest = last.len() == 32 && last.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_scheme = |scheme: &str| {
        (1..=16).contains(&scheme.len())
            && scheme.chars().all(|char| char.is_ascii_alphanumeric() || char == '-')
    };
    let has_scheme = |open, close| {
        let rest = hash.strip_prefix(open).map(|rest| rest.trim_start_matches(open));
        hash.len() >= 20
            && rest.and_then(|rest| rest.split_once(close)).is_some_and(|(scheme, _)| is_scheme(scheme))
    };
    // crypt(3) with DES: 13 characters, of which the last has only four bits.
    let is_des = hash.len() == 13
        && hash.chars().all(|char| char.is_ascii_alphanumeric() || "./".contains(char))
        && hash.ends_with(|char| ".26AEIMQUYcgkosw".contains(char));
    is_digest || is_des || has_scheme('$', '$') || has_scheme('{', '}')
}

/// Reads each line that is neither empty nor a comment.
fn each_line(text: &str, mut read: impl FnMut(&str) -> Result<(), &'static str>) -> Result<(), String> {
    let lines = atoll_process::text::lines(text).map(str::trim).zip(1..);
    let mut lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
    lines.try_for_each(|(line, number): (_, u32)| read(line).map_err(|what| format!("line {number}: {what}")))
}

fn user(name: &str) -> Result<Arc<User>, &'static str> {
    let is_name = !name.is_empty() && !name.contains(char::is_control);
    is_name
        .then(|| Arc::new(User::named(name)))
        .ok_or("the name before the colon is empty, or has control characters")
}

/// API keys, by their hashes: the time of a lookup then says nothing about a key.
#[derive(Debug, Default)]
pub struct ApiKeys(HashMap<Block, Arc<User>>);

impl ApiKeys {
    /// Reads lines with `KEY`, `NAME:KEY` or `NAME:sha256:HEX`.
    ///
    /// # Errors
    /// The first line that is wrong.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut keys = HashMap::new();
        each_line(text, |line| {
            let named = line.split_once(':').filter(|(name, _)| *name != "sha256");
            let key = named.map_or(line, |(_, key)| key.trim());
            let digest = match key.strip_prefix("sha256:") {
                Some(hex) => {
                    let bytes = HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).unwrap_or_default();
                    bytes.try_into().map_err(|_| "a SHA-256 has 64 hexadecimal digits")?
                }
                None if key.len() >= KEY_BYTES_MIN && key.bytes().all(|b| b.is_ascii_graphic()) => {
                    hash(&[key.as_bytes()])
                }
                None => {
                    return Err(
                        "a key has at least 16 ASCII characters and no space; `openssl rand -hex 24` makes one",
                    );
                }
            };
            let unnamed = format!("key-{}", HEXLOWER.encode(&digest[..4]));
            let owner = user(named.map_or(&unnamed, |(name, _)| name.trim()))?;
            keys.insert(digest, owner).map_or(Ok(()), |_| Err("an earlier line has the same key"))
        })?;
        Ok(Self(keys))
    }

    /// Finds a key's owner.
    #[must_use]
    pub fn find(&self, key: &[u8]) -> Option<Arc<User>> {
        self.0.get(&hash(&[key])).cloned()
    }
}

/// Users with passwords.
#[derive(Debug, Default)]
pub struct Passwords {
    accounts: HashMap<String, Arc<Account>>,
    /// Is checked for unknown names, so that the time of a refusal does not say which names exist.
    decoy: Option<Arc<Account>>,
}

#[derive(Debug)]
struct Account {
    user: Arc<User>,
    bcrypt: Option<String>,
    /// The SHA-256 of the right password, once it is known. Browsers send it with every request.
    known: OnceLock<Block>,
}

impl Account {
    fn knows(&self, password: &str) -> bool {
        self.known
            .get()
            .is_some_and(|known| verify_slices_are_equal(known, &hash(&[password.as_bytes()])).is_ok())
    }
}

/// What a quick look at a password shows.
#[derive(Debug)]
pub enum PasswordCheck {
    /// The user, or `None` if name or password is wrong.
    Done(Option<Arc<User>>),
    /// It takes bcrypt to tell.
    Slow(SlowCheck),
}

/// A check that takes up to a second of a processor's time.
pub struct SlowCheck {
    account: Arc<Account>,
    is_decoy: bool,
    password: String,
}

impl std::fmt::Debug for SlowCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SlowCheck").finish_non_exhaustive()
    }
}

impl SlowCheck {
    /// Returns the user if the password is right. Blocks.
    #[must_use]
    pub fn run(self) -> Option<Arc<User>> {
        let Self { account, is_decoy, password } = self;
        // A page's first requests come together, and the first check spares the others.
        let is_right = !is_decoy && account.knows(&password)
            || bcrypt::verify(&password, account.bcrypt.as_ref()?).ok()?;
        (is_right && !is_decoy).then(|| {
            account.known.get_or_init(|| hash(&[password.as_bytes()]));
            Arc::clone(&account.user)
        })
    }
}

impl Passwords {
    /// Reads lines with `NAME:PASSWORD` or `NAME:BCRYPT`.
    ///
    /// # Errors
    /// The first line that is wrong.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut all = Self::default();
        each_line(text, |line| {
            let pair = line.split_once(':').filter(|(_, password)| !password.is_empty());
            let (name, password) =
                pair.ok_or("expected NAME:PASSWORD, or what `htpasswd -nB NAME` prints")?;
            let bcrypt = is_bcrypt(password)?.then(|| password.to_owned());
            let known = if bcrypt.is_some() { OnceLock::new() } else { hash(&[password.as_bytes()]).into() };
            let account = Arc::new(Account { user: user(name)?, bcrypt, known });
            if account.bcrypt.is_some() {
                all.decoy = Some(Arc::clone(&account));
            }
            all.accounts
                .insert(name.to_owned(), account)
                .map_or(Ok(()), |_| Err("an earlier line has the same name"))
        })?;
        Ok(all)
    }

    /// Checks what follows `Basic` in `Authorization`.
    #[must_use]
    pub fn check(&self, encoded: &str) -> PasswordCheck {
        let pair = BASE64.decode(encoded.as_bytes()).unwrap_or_default();
        // Python's requests and old browsers send ISO 8859-1.
        let pair = String::from_utf8(pair)
            .unwrap_or_else(|other| other.as_bytes().iter().map(|b| char::from(*b)).collect());
        let Some((name, password)) = pair.split_once(':') else { return PasswordCheck::Done(None) };
        let named = self.accounts.get(name);
        if let Some(account) = named.filter(|account| account.knows(password)) {
            return PasswordCheck::Done(Some(Arc::clone(&account.user)));
        }
        let own = named.filter(|account| account.bcrypt.is_some());
        own.or(self.decoy.as_ref()).cloned().map_or(PasswordCheck::Done(None), |account| {
            PasswordCheck::Slow(SlowCheck { account, is_decoy: own.is_none(), password: password.to_owned() })
        })
    }
}

/// Refuses other hashes, which would be taken for passwords.
fn is_bcrypt(password: &str) -> Result<bool, &'static str> {
    let begins = |all: &[&str]| all.iter().any(|start| password.starts_with(start));
    if begins(&["$apr1$", "$1$", "$5$", "$6$", "$y$", "$argon2", "{SHA}", "{SSHA}", "{PLAIN}"]) {
        return Err("edges verify only hashes of bcrypt: make the line with `htpasswd -nB NAME`");
    }
    if !begins(&["$2a$", "$2b$", "$2x$", "$2y$"]) {
        return Ok(false);
    }
    match password.parse::<bcrypt::HashParts>().map(|parts| parts.get_cost()) {
        Ok(4..=BCRYPT_COST_MAX) => Ok(true),
        Ok(_) => Err("the cost of bcrypt is 4 to 14: make the line with `htpasswd -nB -C 10 NAME`"),
        Err(_) => Err("the hash of bcrypt is damaged; in a shell, put it into single quotes"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn name(user: Option<Arc<User>>) -> Option<String> {
        Some(user?.text("sub")?.into_owned())
    }

    #[test]
    fn only_a_user_s_own_password_lets_in() {
        let file =
            format!("\u{feff}# staff\r\nann:{}\r\n\r\njörg:a:ß \r\n", bcrypt::hash("right", 4).unwrap());
        let utf16: Vec<u8> = file.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let all = Passwords::parse(&check_secret(SecretFormat::Passwords, &utf16).unwrap()).unwrap();
        for (pair, user, is_slow) in [
            (&b"ann:wrong"[..], None, true),
            (b"ann:right", Some("ann"), true),
            (b"ann:right", Some("ann"), false),
            (b"ann:wrong", None, true),
            (b"nobody:right", None, true),
            ("jörg:right".as_bytes(), None, true),
            ("jörg:a:ß".as_bytes(), Some("jörg"), false),
            (b"j\xf6rg:a:\xdf", Some("jörg"), false),
            (b"ann", None, false),
        ] {
            let found = match all.check(&BASE64.encode(pair)) {
                PasswordCheck::Done(user) => (name(user), false),
                PasswordCheck::Slow(check) => (name(check.run()), true),
            };
            assert_eq!(found, (user.map(str::to_owned), is_slow), "{}", pair.escape_ascii());
        }
    }

    #[test]
    fn no_hash_becomes_a_password() {
        let refuse =
            |password: &str| refuse_hashes(SecretFormat::Passwords, &format!("a:b\r\nann:{password}"));
        let bcrypt = bcrypt::hash("right", 4).unwrap();
        assert!(refuse(&bcrypt.replace('$', "$$")).unwrap_err().contains("line 2: the hash has `$$`"));
        for hash in [
            "abJnggxhB/yWI",
            "abJnggxhB/yWI:Ann",
            &format!(" {bcrypt}"),
            "$$apr1$$H6uskkkW$$IgXLP6ewTrSuBkTrqE8wj/",
            "$pbkdf2-sha256$29000$N2YMIWQsBWBMae09x1jrPQ",
            "{SMD5}Zm9vYmFyZm9vYmFyZm9v",
            "realm:0123456789abcdef0123456789abcdef",
        ] {
            assert!(refuse(hash).unwrap_err().contains("line 2: it looks like a hash"), "{hash}");
        }
        for password in [&bcrypt, "correct horse", "thirteenchar1", "$ecret$", "{a}b", "a:b"] {
            assert_eq!(refuse(password), Ok(()), "{password}");
        }
    }

    #[test]
    fn the_hash_of_a_key_is_no_key() {
        let (named, unnamed) = (HEXLOWER.encode(&hash(&[b"one"])), HEXLOWER.encode(&hash(&[b"two"])));
        let keys =
            ApiKeys::parse(&format!("ci: 0123456789abcdef\nbot:sha256:{named}\nsha256:{unnamed}")).unwrap();
        let owners = ["0123456789abcdef", "one", "two", &named, &unnamed, ""]
            .map(|key| name(keys.find(key.as_bytes())));
        assert_eq!(
            owners.each_ref().map(Option::as_deref),
            [Some("ci"), Some("bot"), Some("key-3fc4ccfe"), None, None, None]
        );
    }

    #[test]
    fn mistakes_are_named_and_not_repeated() {
        let costly = bcrypt::hash("a", 4).unwrap().replace("$04$", "$31$");
        for (format, text, why) in [
            (SecretFormat::Passwords, "a:b\nhunter2", "line 2: expected NAME:PASSWORD"),
            (SecretFormat::Passwords, "a:$apr1$hunter2", "htpasswd -nB"),
            (SecretFormat::Passwords, "a:$2y$hunter2", "damaged"),
            (SecretFormat::Passwords, &format!("a:{costly}"), "4 to 14"),
            (SecretFormat::Passwords, "a:b\na:hunter2", "the same name"),
            (SecretFormat::ApiKeys, "a:hunter2", "at least 16"),
            (SecretFormat::ClientSecret, "a\nhunter2", "one line"),
        ] {
            let error = check_secret(format, text.as_bytes()).unwrap_err();
            assert!(error.contains(why) && !error.contains("hunter2"), "{error}");
        }
    }
}
