//! A request or a response as a filter sees it: the original, below the filter's changes.

use crate::pairs::Pair;
use bytes::Bytes;
use http::header::{HOST, HeaderMap, HeaderName, HeaderValue};
use http::uri::PathAndQuery;
use http::{Method, Response, StatusCode, Uri};
use std::collections::BTreeMap;
use wasmi::Error;

/// Most bytes that a filter writes to the fields of one message. Each write counts 256 more, which bounds their number.
const WRITTEN_BYTES_MAX: usize = 48 * 1024;
const WRITE_OVERHEAD_BYTES: usize = 256;
const BODY_BYTES_MAX: usize = 2 << 20;
const PSEUDO_HEADERS: [&[u8]; 5] = [b":method", b":scheme", b":authority", b":path", b":status"];

/// What a filter may do with a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldAccess {
    /// The filter can read, set and remove the field.
    Writable,
    /// The filter can read and remove the field, but not set it.
    Removable,
    /// The proxy derives it from the body, whatever the filter writes.
    Derived,
    /// The filter can only read the field.
    ReadOnly,
    /// The filter sees the field as absent, and cannot set it.
    Hidden,
}

/// The source of the pseudo-headers.
#[derive(Debug)]
pub enum StartLine {
    /// A request's method, target and scheme. The authority is in `Host`.
    Request(Method, Uri, &'static str),
    /// A response's status.
    Response(StatusCode),
}

/// The body of a message.
#[derive(Debug)]
pub enum Content {
    /// The message has no body.
    Empty,
    /// The filter's settings don't ask for bodies. It fails if it wants this one.
    NotRequested,
    /// The body's media type is not one that the filter's settings ask for.
    Skipped,
    /// The whole body, decoded.
    Buffered(Bytes),
}

/// A request or a response.
#[derive(Debug)]
pub struct Message {
    start: StartLine,
    /// The header fields without the filter's changes.
    pub fields: HeaderMap,
    pub(crate) content: Content,
    /// The filter's changes, which the proxy applies only if the filter succeeds.
    pub changes: Changes,
}

/// What a filter has done to a message.
#[derive(Debug, Default)]
pub struct Changes {
    /// The fields that it has written, each with all its values now.
    pub fields: Vec<(HeaderName, Vec<HeaderValue>)>,
    /// A request's new path and query.
    pub path: Option<PathAndQuery>,
    /// A response's new status.
    pub status: Option<StatusCode>,
    /// The new body.
    pub body: Option<Vec<u8>>,
    /// A local response, which the client gets instead.
    pub reply: Option<Box<Response<Vec<u8>>>>,
    written_bytes: usize,
}

impl Changes {
    /// Applies the changes of fields.
    pub fn apply(&self, fields: &mut HeaderMap) {
        for (name, values) in &self.fields {
            fields.remove(name);
            for value in values {
                fields.append(name, value.clone());
            }
        }
    }
}

/// A filter's write to a field.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Edit<'a> {
    Add(&'a [u8]),
    Replace(&'a [u8]),
    Remove,
}

type Access = fn(&str) -> FieldAccess;

impl Message {
    /// Creates a message without changes.
    #[must_use]
    pub fn new(start: StartLine, fields: HeaderMap, content: Content) -> Self {
        Self { start, fields, content, changes: Changes::default() }
    }

    pub(crate) fn pseudo_header(&self, name: &[u8]) -> Option<&[u8]> {
        let text = match (&self.start, name) {
            (StartLine::Request(method, ..), b":method") => method.as_str(),
            (StartLine::Request(_, uri, _), b":path") => {
                self.changes.path.as_ref().or_else(|| uri.path_and_query())?.as_str()
            }
            (StartLine::Request(.., scheme), b":scheme") => scheme,
            (StartLine::Request(..), b":authority") => {
                return self.fields.get(HOST).map(HeaderValue::as_bytes);
            }
            (StartLine::Response(status), b":status") => {
                self.changes.status.as_ref().unwrap_or(status).as_str()
            }
            _ => return None,
        };
        Some(text.as_bytes())
    }

    fn values(&self, name: &HeaderName) -> Vec<&HeaderValue> {
        match self.changes.fields.iter().find(|(changed, _)| changed == name) {
            Some((_, values)) => values.iter().collect(),
            None => self.fields.get_all(name).iter().collect(),
        }
    }

    /// Repeated fields are joined, so that no value escapes a filter that checks them.
    pub(crate) fn get(&self, name: &[u8], access: Access) -> Option<Vec<u8>> {
        if name.starts_with(b":") {
            return self.pseudo_header(name).map(<[u8]>::to_vec);
        }
        let name =
            HeaderName::from_bytes(name).ok().filter(|name| access(name.as_str()) != FieldAccess::Hidden)?;
        let values: Vec<&[u8]> = self.values(&name).into_iter().map(HeaderValue::as_bytes).collect();
        (!values.is_empty()).then(|| values.join(if name == "cookie" { &b"; "[..] } else { b"," }))
    }

    pub(crate) fn pairs(&self, access: Access) -> Vec<Pair<'_>> {
        let pseudo = PSEUDO_HEADERS.into_iter().filter_map(|name| Some((name, self.pseudo_header(name)?)));
        let changes = &self.changes.fields;
        let kept = self.fields.iter().filter(|(name, _)| {
            **name != HOST
                && access(name.as_str()) != FieldAccess::Hidden
                && changes.iter().all(|(changed, _)| changed != *name)
        });
        let changed = changes.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
        pseudo
            .chain(kept.chain(changed).map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes())))
            .collect()
    }

    /// Replaces all fields, by the fewest edits. Pseudo-headers that are left out stay.
    pub(crate) fn set_pairs(&mut self, pairs: &[Pair<'_>], access: Access) -> Result<(), Error> {
        let by_name = |pairs: &[Pair<'_>]| {
            let mut map = BTreeMap::<_, Vec<_>>::new();
            pairs.iter().for_each(|(name, value)| {
                map.entry(name.to_ascii_lowercase()).or_default().push(value.to_vec())
            });
            map
        };
        let (old, new) = (by_name(&self.pairs(access)), by_name(pairs));
        for (name, _) in
            old.iter().filter(|(name, values)| !name.starts_with(b":") && new.get(*name) != Some(*values))
        {
            self.edit(name, Edit::Remove, access)?;
        }
        for (name, values) in new.iter().filter(|(name, values)| old.get(*name) != Some(*values)) {
            values.iter().try_for_each(|value| self.edit(name, Edit::Add(value), access))?;
        }
        Ok(())
    }

    pub(crate) fn edit(&mut self, name: &[u8], edit: Edit<'_>, access: Access) -> Result<(), Error> {
        let value = match edit {
            Edit::Add(value) | Edit::Replace(value) => Some(value),
            Edit::Remove => None,
        };
        self.changes.written_bytes += WRITE_OVERHEAD_BYTES + name.len() + value.map_or(0, <[u8]>::len);
        if self.changes.written_bytes > WRITTEN_BYTES_MAX {
            return Err(Error::new("it writes more than 48 KiB of headers"));
        }
        let refused = |why| {
            Error::new(format!("it writes the header `{:.80}`, {why}", name.escape_ascii().to_string()))
        };
        if name.starts_with(b":") {
            return value
                .and_then(|value| self.set_pseudo_header(name, value))
                .ok_or_else(|| refused("which can't be changed in this way"));
        }
        let name = HeaderName::from_bytes(name).map_err(|_| refused("whose name is not valid"))?;
        match (access(name.as_str()), value) {
            (FieldAccess::Writable, _) | (FieldAccess::Removable, None) => {}
            (FieldAccess::Derived, _) | (FieldAccess::Hidden | FieldAccess::ReadOnly, None) => return Ok(()),
            _ => return Err(refused("which only the platform may set")),
        }
        let value = value
            .map(|value| HeaderValue::from_bytes(value.trim_ascii()))
            .transpose()
            .map_err(|_| refused("with a control character"))?;
        let kept = if matches!(edit, Edit::Add(_)) { self.values(&name) } else { Vec::new() };
        let values = kept.into_iter().cloned().chain(value).collect();
        self.changes.fields.retain(|(changed, _)| *changed != name);
        self.changes.fields.push((name, values));
        Ok(())
    }

    fn set_pseudo_header(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        match (&self.start, name) {
            _ if self.pseudo_header(name) == Some(value) => {}
            (StartLine::Request(..), b":path") if value.starts_with(b"/") => {
                self.changes.path = Some(value.try_into().ok()?)
            }
            (StartLine::Response(old), b":status") if has_content(*old) => {
                self.changes.status =
                    Some(StatusCode::from_bytes(value).ok().filter(|new| has_content(*new))?);
            }
            _ => return None,
        }
        Some(())
    }

    pub(crate) fn body(&self) -> Result<&[u8], Error> {
        match (&self.changes.body, &self.content) {
            (Some(changed), _) => Ok(changed),
            (None, Content::Buffered(body)) => Ok(body),
            (None, Content::Empty) => Ok(&[]),
            (None, Content::NotRequested | Content::Skipped) => Err(self.body_not_requested()),
        }
    }

    pub(crate) fn body_not_requested(&self) -> Error {
        let key = if matches!(self.start, StartLine::Request(..)) { "request" } else { "response" };
        Error::new(format!(
            "it wants the {key}'s body: give the filter a limit such as `{key}_body = \"256KiB\"`"
        ))
    }

    /// Replaces a range of the body, and returns the new length.
    pub(crate) fn splice(&mut self, start: usize, length: usize, data: &[u8]) -> Result<usize, Error> {
        let body = self.body()?;
        let (before, rest) = body.split_at(start.min(body.len()));
        let parts = [before, data, &rest[length.min(rest.len())..]];
        if !matches!(self.content, Content::Buffered(_))
            || parts.iter().map(|part| part.len()).sum::<usize>() > BODY_BYTES_MAX
        {
            return Err(Error::new("it writes a body of more than 2 MiB, or to a message without one"));
        }
        Ok(self.changes.body.insert(parts.concat()).len())
    }

    pub(crate) fn reply(
        &mut self,
        status: u32,
        pairs: &[Pair<'_>],
        body: &[u8],
        access: Access,
    ) -> Result<(), Error> {
        let status = u16::try_from(status)
            .ok()
            .filter(|status| (200..600).contains(status) && body.len() <= BODY_BYTES_MAX);
        let status = status.and_then(|status| StatusCode::from_u16(status).ok());
        let status = status
            .ok_or_else(|| Error::new("a local response has a status from 200 to 599, and at most 2 MiB"))?;
        let mut head = Self::new(StartLine::Response(status), HeaderMap::new(), Content::Empty);
        head.set_pairs(pairs, access)?;
        let mut reply = Response::new(if has_content(status) { body.to_vec() } else { Vec::new() });
        *reply.status_mut() = status;
        if !reply.body().is_empty() {
            reply.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        }
        head.changes.apply(reply.headers_mut());
        self.changes.reply = Some(Box::new(reply));
        Ok(())
    }
}

fn has_content(status: StatusCode) -> bool {
    matches!(status.as_u16(), 200..=203 | 206..=303 | 305..=599)
}
