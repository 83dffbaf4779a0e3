//! A request, taken apart into the variables that rules name.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};

use http::{Method, Version, header};

use crate::Request;
use crate::decode::{self, cut};
use crate::limit::{ARGUMENTS_MAX, FIELDS_MAX, HEAD_BYTES_MAX, Limit, STORED_BYTES_MAX, VALUES_MAX};
use crate::text::Text;
use crate::value::Value;

macro_rules! collections {
    ($($variant:ident $name:literal,)*) => {
        #[derive(Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Collection { $($variant),* }
        const COLLECTIONS: &[(Collection, &str)] = &[$((Collection::$variant, $name)),*];
    };
}

collections! {
    Arguments "ARGS",
    ArgumentNames "ARGS_NAMES",
    ArgumentBytes "ARGS_COMBINED_SIZE",
    QueryArguments "ARGS_GET",
    QueryArgumentNames "ARGS_GET_NAMES",
    BodyArguments "ARGS_POST",
    BodyArgumentNames "ARGS_POST_NAMES",
    Duration "DURATION",
    Files "FILES",
    FileNames "FILES_NAMES",
    FileBytes "FILES_COMBINED_SIZE",
    LastMatch "MATCHED_VAR",
    LastMatchName "MATCHED_VAR_NAME",
    Matches "MATCHED_VARS",
    MatchNames "MATCHED_VARS_NAMES",
    PartHeaders "MULTIPART_PART_HEADERS",
    Query "QUERY_STRING",
    Client "REMOTE_ADDR",
    BodyError "REQBODY_ERROR",
    Processor "REQBODY_PROCESSOR",
    Basename "REQUEST_BASENAME",
    Body "REQUEST_BODY",
    BodyBytes "REQUEST_BODY_LENGTH",
    Cookies "REQUEST_COOKIES",
    CookieNames "REQUEST_COOKIES_NAMES",
    Path "REQUEST_FILENAME",
    Headers "REQUEST_HEADERS",
    HeaderNames "REQUEST_HEADERS_NAMES",
    Line "REQUEST_LINE",
    Method "REQUEST_METHOD",
    Protocol "REQUEST_PROTOCOL",
    Uri "REQUEST_URI",
    RawUri "REQUEST_URI_RAW",
    ServerName "SERVER_NAME",
    Transaction "TX",
    UniqueId "UNIQUE_ID",
    XmlTexts "XML",
    XmlAttributes "XML",
}

impl Collection {
    pub(crate) fn named(name: &str) -> Option<Self> {
        COLLECTIONS.iter().find(|(_, known)| known.eq_ignore_ascii_case(name)).map(|entry| entry.0)
    }

    pub(crate) fn label(self, member: &[u8]) -> Vec<u8> {
        let name = COLLECTIONS[self as usize].1.as_bytes();
        if member.is_empty() { name.into() } else { [name, b":", member].concat() }
    }

    /// Its place in a set of collections.
    pub(crate) fn bit(self) -> u64 {
        1 << self as u8
    }

    pub(crate) fn is_set_by_rules(self) -> bool {
        matches!(
            self,
            Self::Transaction | Self::LastMatch | Self::LastMatchName | Self::Matches | Self::MatchNames
        )
    }
}

#[derive(Clone)]
pub(crate) struct Field {
    pub(crate) name: Text,
    pub(crate) value: Value,
}

impl Field {
    pub(crate) fn new(name: &[u8], value: &[u8]) -> Self {
        Self { name: Text::new(name), value: Value::new(Text::new(value)) }
    }
}

pub(crate) struct Variables {
    collections: [Vec<Field>; COLLECTIONS.len()],
    /// The collections that have a field.
    filled: u64,
    values: usize,
    stored_bytes: usize,
    pub(crate) exceeded: BTreeSet<Limit>,
}

impl Variables {
    pub(crate) fn of_head(request: &Request<'_>) -> Self {
        let collections = std::array::from_fn(|_| Vec::new());
        let mut variables =
            Self { collections, filled: 0, values: 0, stored_bytes: 0, exceeded: BTreeSet::new() };
        let results = [variables.add_line(request), variables.add_headers(request), variables.add_cookies()];
        variables.exceeded.extend(results.into_iter().filter_map(Result::err));
        let host = request.authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
        variables.set(Collection::ServerName, host.map_or(request.authority, |(host, _)| host));
        variables.set(Collection::Client, request.client.to_canonical().to_string());
        variables.set(Collection::UniqueId, RandomState::new().hash_one(0).to_string());
        variables.set(Collection::Duration, "0");
        variables
    }

    pub(crate) fn fields(&self, collection: Collection) -> &[Field] {
        &self.collections[collection as usize]
    }

    pub(crate) fn has_any(&self, collections: u64) -> bool {
        self.filled & collections != 0
    }

    pub(crate) fn set(&mut self, collection: Collection, value: impl AsRef<[u8]>) {
        self.collections[collection as usize] = vec![Field::new(b"", value.as_ref())];
        self.filled |= collection.bit();
    }

    pub(crate) fn add(&mut self, collection: Collection, name: &[u8], value: &[u8]) -> Result<(), Limit> {
        self.values += 1;
        self.stored_bytes += name.len() + value.len();
        if self.values > VALUES_MAX {
            return Err(Limit::Arguments);
        }
        if self.stored_bytes > STORED_BYTES_MAX {
            return Err(Limit::Size);
        }
        let field = Field::new(name, value);
        let union = match collection {
            Collection::QueryArguments | Collection::BodyArguments => Some(Collection::Arguments),
            Collection::QueryArgumentNames | Collection::BodyArgumentNames => Some(Collection::ArgumentNames),
            _ => None,
        };
        if let Some(union) = union {
            self.collections[union as usize].push(field.clone());
            self.filled |= union.bit();
        }
        self.collections[collection as usize].push(field);
        self.filled |= collection.bit();
        Ok(())
    }

    pub(crate) fn add_form(
        &mut self,
        form: &[u8],
        values: Collection,
        names: Collection,
    ) -> Result<(), Limit> {
        let mut pairs = form.split(|&byte| byte == b'&').filter(|pair| !pair.is_empty());
        for pair in pairs.by_ref().take(ARGUMENTS_MAX) {
            let (name, value) = cut(pair, b'=');
            let name = decode::url(name);
            self.add(names, &name, &name)?;
            self.add(values, &name, &decode::url(value))?;
        }
        pairs.next().map_or(Ok(()), |_| Err(Limit::Arguments))
    }

    pub(crate) fn bounded<'a>(&mut self, bytes: &'a [u8], bytes_max: usize) -> &'a [u8] {
        if bytes.len() > bytes_max {
            self.exceeded.insert(Limit::Size);
        }
        &bytes[..bytes.len().min(bytes_max)]
    }

    fn add_line(&mut self, request: &Request<'_>) -> Result<(), Limit> {
        let target = self.bounded(request.target.as_bytes(), HEAD_BYTES_MAX);
        let (raw_path, query) = cut(target, b'?');
        let path = decode::path(raw_path);
        let (method, protocol) = (request.method.as_str(), format!("{:?}", request.version));
        self.set(Collection::Line, [method.as_bytes(), target, protocol.as_bytes()].join(&b' '));
        self.set(Collection::Method, method);
        self.set(Collection::Protocol, protocol);
        self.set(Collection::RawUri, target);
        // The path is decoded, or `/%61dmin` would get past a rule about `/admin`. An escaped `%` stays escaped, so
        // that the result is still a valid URI.
        let uri_path = decode::rewrite(raw_path, |rest| {
            let byte = decode::hex(rest.strip_prefix(b"%")?, 2)? as u8;
            (byte != b'%').then_some((Some(byte), 3))
        });
        self.set(Collection::Uri, [&uri_path, &target[raw_path.len()..]].concat());
        self.set(Collection::Basename, path.rsplit(|byte| b"/\\".contains(byte)).next().unwrap_or_default());
        self.set(Collection::Path, path);
        self.set(Collection::Query, query);
        self.add_form(query, Collection::QueryArguments, Collection::QueryArgumentNames)
    }

    /// Rules were written for HTTP/1.1, and get the fields that the request would have had there.
    fn add_headers(&mut self, request: &Request<'_>) -> Result<(), Limit> {
        let has = |name| request.headers.contains_key(name);
        if !has(header::HOST) && !request.authority.is_empty() {
            self.add_header("host", request.authority.as_bytes())?;
        }
        let needs_length = !request.body.is_empty()
            || (request.method == Method::POST && request.version >= Version::HTTP_2);
        if needs_length && !has(header::CONTENT_LENGTH) && !has(header::TRANSFER_ENCODING) {
            self.add_header("content-length", request.body.len().to_string().as_bytes())?;
        }
        for (name, value) in request.headers.iter().take(FIELDS_MAX) {
            self.add_header(name.as_str(), value.as_bytes())?;
        }
        if request.headers.len() > FIELDS_MAX { Err(Limit::Fields) } else { Ok(()) }
    }

    fn add_header(&mut self, name: &str, value: &[u8]) -> Result<(), Limit> {
        let value = self.bounded(value, HEAD_BYTES_MAX);
        self.add(Collection::HeaderNames, name.as_bytes(), name.as_bytes())?;
        self.add(Collection::Headers, name.as_bytes(), value)
    }

    fn add_cookies(&mut self) -> Result<(), Limit> {
        let lines = self.fields(Collection::Headers).iter().filter(|field| *field.name == *b"cookie");
        let lines: Vec<_> = lines.map(|field| field.value.text.clone()).collect();
        let cookies = lines.iter().flat_map(|line| line.split(|&byte| byte == b';'));
        let mut cookies = cookies.map(<[u8]>::trim_ascii).filter(|cookie| !cookie.is_empty());
        for cookie in cookies.by_ref().take(FIELDS_MAX) {
            let (name, value) = cut(cookie, b'=');
            // To a browser, a cookie without `=` is a value, which findings must not show as a name.
            let label = if name.len() == cookie.len() { b"" } else { name.trim_ascii() };
            self.add(Collection::CookieNames, label, name.trim_ascii())?;
            self.add(Collection::Cookies, label, value)?;
        }
        cookies.next().map_or(Ok(()), |_| Err(Limit::Fields))
    }
}
