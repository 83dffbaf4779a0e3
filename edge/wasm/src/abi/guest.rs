//! A host function's access to the guest: its memory and its fuel. A bad pointer is a trap.

use crate::host::Host;
use wasmi::{Caller, Error, TrapCode};

/// The fuel of any host call, and of each 16 bytes that one handles.
const CALL_FUEL: u64 = 100;
const BYTES_PER_FUEL: usize = 16;
/// Enough to grow the memory by the largest body.
const ALLOCATION_FUEL_MAX: u64 = 200_000;

pub(super) type Guest<'a> = Caller<'a, Host>;
/// A status of the ABI, or a trap.
pub(super) type CallResult = Result<u32, Error>;

pub(super) const OK: u32 = 0;
pub(super) const NOT_FOUND: u32 = 1;

/// Takes fuel, first from the current slice: once that is empty, the guest yields at its next instruction.
pub(super) fn charge(guest: &mut Guest<'_>, fuel: u64) -> Result<(), Error> {
    let in_slice = guest.get_fuel()?;
    let spare = &mut guest.data_mut().spare_fuel;
    *spare = spare.checked_sub(fuel.saturating_sub(in_slice)).ok_or(TrapCode::OutOfFuel)?;
    guest.set_fuel(in_slice.saturating_sub(fuel))
}

/// Pays for work on so many bytes, and returns the memory with the host's state.
pub(super) fn enter<'a>(
    guest: &'a mut Guest<'_>,
    bytes: usize,
) -> Result<(&'a mut [u8], &'a mut Host), Error> {
    charge(guest, CALL_FUEL + (bytes / BYTES_PER_FUEL) as u64)?;
    let memory =
        guest.data().memory.ok_or_else(|| Error::new("it calls the host from its start function"))?;
    Ok(memory.data_and_store_mut(guest))
}

pub(super) fn read(memory: &[u8], at: u32, length: u32) -> Result<&[u8], TrapCode> {
    memory.get(at as usize..).and_then(|rest| rest.get(..length as usize)).ok_or(TrapCode::MemoryOutOfBounds)
}

pub(super) fn range_mut(memory: &mut [u8], at: u32, length: usize) -> Result<&mut [u8], TrapCode> {
    memory.get_mut(at as usize..).and_then(|rest| rest.get_mut(..length)).ok_or(TrapCode::MemoryOutOfBounds)
}

pub(super) fn write(memory: &mut [u8], at: u32, bytes: &[u8]) -> CallResult {
    range_mut(memory, at, bytes.len())?.copy_from_slice(bytes);
    Ok(OK)
}

/// Copies bytes into memory that the guest allocates, and stores their address and length.
pub(super) fn give(
    guest: &mut Guest<'_>,
    bytes: Option<Vec<u8>>,
    address_at: u32,
    length_at: u32,
) -> CallResult {
    let Some(bytes) = bytes else { return Ok(NOT_FOUND) };
    let length = bytes.len() as u32;
    let address = if length == 0 { 0 } else { allocate(guest, length)? };
    let (memory, _) = enter(guest, bytes.len())?;
    write(memory, address, &bytes)?;
    write(memory, address_at, &address.to_le_bytes())?;
    write(memory, length_at, &length.to_le_bytes())
}

/// A nested call can't be suspended, so it gets fuel of its own.
fn allocate(guest: &mut Guest<'_>, length: u32) -> Result<u32, Error> {
    let allocate = guest.data_mut().allocate.take();
    let allocate = allocate.ok_or_else(|| {
        Error::new("it exports no `proxy_on_memory_allocate`, or that function calls the host")
    })?;
    let before = guest.get_fuel()?;
    guest.set_fuel(ALLOCATION_FUEL_MAX)?;
    let address = allocate.call(&mut *guest, length)?;
    let used = ALLOCATION_FUEL_MAX - guest.get_fuel()?;
    guest.set_fuel(before)?;
    guest.data_mut().allocate = Some(allocate);
    charge(guest, used).map(|()| address)
}
