//! Host functions for headers, bodies and local responses.

use super::guest::{CallResult, Guest, OK, charge, enter, give, read};
use crate::host::Host;
use crate::message::{Edit, Message};
use crate::pairs::{self, Pair};
use wasmi::Error;

const REQUEST_HEADERS: u32 = 0;
const RESPONSE_HEADERS: u32 = 2;
const REQUEST_BODY: u32 = 0;
const RESPONSE_BODY: u32 = 1;
const VM_CONFIGURATION: u32 = 6;
const PLUGIN_CONFIGURATION: u32 = 7;
/// The fuel for work on a whole header map.
const MAP_FUEL: u64 = 5_000;

/// Whether a map, or a buffer, is the response's.
fn is_of_response(kind: u32, [of_request, of_response]: [u32; 2]) -> Result<bool, Error> {
    let is_known = kind == of_request || kind == of_response;
    is_known
        .then_some(kind == of_response)
        .ok_or_else(|| Error::new("it uses trailers, or another map or buffer that Atoll does not support"))
}

const MAPS: [u32; 2] = [REQUEST_HEADERS, RESPONSE_HEADERS];
const BODIES: [u32; 2] = [REQUEST_BODY, RESPONSE_BODY];

fn readable(host: &Host, is_response: bool) -> Option<&Message> {
    let stream = host.stream.as_deref()?;
    if is_response { stream.response.as_ref() } else { Some(&stream.request) }
}

fn writable(host: &mut Host, is_response: bool) -> Result<&mut Message, Error> {
    let stream = host.stream.as_deref_mut().filter(|stream| stream.response.is_some() == is_response);
    Ok(stream
        .ok_or_else(|| Error::new("it changes a message outside of that message's callbacks"))?
        .current())
}

fn decode(bytes: &[u8]) -> Result<Vec<Pair<'_>>, Error> {
    pairs::decode(bytes).ok_or_else(|| Error::new("it passes a malformed header map"))
}

pub(super) fn get_value(
    mut guest: Guest<'_>,
    map: u32,
    name: u32,
    length: u32,
    address_at: u32,
    length_at: u32,
) -> CallResult {
    let (memory, host) = enter(&mut guest, length as usize)?;
    let name = read(memory, name, length)?;
    let value =
        readable(host, is_of_response(map, MAPS)?).and_then(|message| message.get(name, host.plugin.access));
    give(&mut guest, value, address_at, length_at)
}

pub(super) fn get_pairs(mut guest: Guest<'_>, map: u32, address_at: u32, length_at: u32) -> CallResult {
    charge(&mut guest, MAP_FUEL)?;
    let host = guest.data();
    let all = readable(host, is_of_response(map, MAPS)?).map(|message| message.pairs(host.plugin.access));
    let encoded = pairs::encode(&all.unwrap_or_default());
    give(&mut guest, Some(encoded), address_at, length_at)
}

pub(super) fn set_pairs(mut guest: Guest<'_>, map: u32, at: u32, length: u32) -> CallResult {
    charge(&mut guest, MAP_FUEL + u64::from(length))?;
    let (memory, host) = enter(&mut guest, 0)?;
    let access = host.plugin.access;
    writable(host, is_of_response(map, MAPS)?)?
        .set_pairs(&decode(read(memory, at, length)?)?, access)
        .map(|()| OK)
}

fn edit(
    mut guest: Guest<'_>,
    map: u32,
    [name, name_length, value, length]: [u32; 4],
    edit: fn(&[u8]) -> Edit<'_>,
) -> CallResult {
    let (memory, host) = enter(&mut guest, length as usize)?;
    let (name, value, access) =
        (read(memory, name, name_length)?, read(memory, value, length)?, host.plugin.access);
    writable(host, is_of_response(map, MAPS)?)?.edit(name, edit(value), access).map(|()| OK)
}

pub(super) fn add_value(
    guest: Guest<'_>,
    map: u32,
    name: u32,
    name_length: u32,
    value: u32,
    length: u32,
) -> CallResult {
    edit(guest, map, [name, name_length, value, length], |value| Edit::Add(value))
}

pub(super) fn replace_value(
    guest: Guest<'_>,
    map: u32,
    name: u32,
    name_length: u32,
    value: u32,
    length: u32,
) -> CallResult {
    edit(guest, map, [name, name_length, value, length], |value| Edit::Replace(value))
}

pub(super) fn remove_value(guest: Guest<'_>, map: u32, name: u32, name_length: u32) -> CallResult {
    edit(guest, map, [name, name_length, 0, 0], |_| Edit::Remove)
}

pub(super) fn get_buffer(
    mut guest: Guest<'_>,
    buffer: u32,
    start: u32,
    length: u32,
    address_at: u32,
    length_at: u32,
) -> CallResult {
    let (_, host) = enter(&mut guest, 0)?;
    let bytes = match buffer {
        VM_CONFIGURATION => None,
        PLUGIN_CONFIGURATION => Some(host.plugin.config.as_bytes()),
        _ => readable(host, is_of_response(buffer, BODIES)?).map(Message::body).transpose()?,
    };
    let rest = bytes.map(|bytes| bytes.get(start as usize..).unwrap_or_default());
    let part = rest.map(|rest| rest[..rest.len().min(length as usize)].to_vec());
    give(&mut guest, part, address_at, length_at)
}

pub(super) fn set_buffer(
    mut guest: Guest<'_>,
    buffer: u32,
    start: u32,
    replaced: u32,
    at: u32,
    length: u32,
) -> CallResult {
    let (memory, host) = enter(&mut guest, 0)?;
    let copied = writable(host, is_of_response(buffer, BODIES)?)?.splice(
        start as usize,
        replaced as usize,
        read(memory, at, length)?,
    )?;
    enter(&mut guest, copied).map(|_| OK)
}

#[expect(clippy::too_many_arguments, reason = "the ABI")]
pub(super) fn send_local_response(
    mut guest: Guest<'_>,
    status: u32,
    _details: u32,
    _details_length: u32,
    body: u32,
    body_length: u32,
    fields: u32,
    fields_length: u32,
    grpc_status: i32,
) -> CallResult {
    charge(&mut guest, MAP_FUEL + u64::from(fields_length))?;
    let (memory, host) = enter(&mut guest, body_length as usize)?;
    let (code, access) = (grpc_status.to_string(), host.plugin.access);
    let (mut fields, mut body) =
        (decode(read(memory, fields, fields_length)?)?, read(memory, body, body_length)?);
    let stream = host.stream.as_deref_mut().ok_or_else(|| Error::new("it responds outside of a request"))?;
    let is_grpc =
        stream.request.get(b"content-type", access).is_some_and(|kind| kind.starts_with(b"application/grpc"));
    if is_grpc && grpc_status >= 0 {
        fields.push((b"content-type", b"application/grpc"));
        fields.push((b"grpc-status", code.as_bytes()));
        fields.push((b"grpc-message", std::mem::take(&mut body)));
    }
    stream.current().reply(status, &fields, body, access).map(|()| OK)
}
