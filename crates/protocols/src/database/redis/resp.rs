//! Finds the messages of RESP2 and RESP3 in a stream. Nested values are only counted, so any depth takes no memory.

use crate::database::command::{NAME_BYTES_MAX, StopCause, TLS_HANDSHAKE};

/// The kind of a command that is a plain line of text.
const INLINE: u8 = b' ';

/// The beginning of a string.
#[derive(Debug, Default)]
pub(super) struct Word {
    bytes: [u8; NAME_BYTES_MAX],
    length: usize,
}

impl Word {
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    fn extend(&mut self, more: &[u8]) {
        let count = more.len().min(NAME_BYTES_MAX - self.length);
        self.bytes[self.length..][..count].copy_from_slice(&more[..count]);
        self.length += count;
    }
}

/// What is kept of a message.
#[derive(Debug, Default)]
pub(super) struct Message {
    /// Its first byte after any attributes; 0 before that.
    pub(super) kind: u8,
    /// Its first string. After `CLIENT`, the subcommand follows it.
    pub(super) first: Word,
    pub(super) strings: u32,
    pub(super) last_integer: u64,
}

#[derive(Debug, Default, Clone, Copy)]
enum State {
    #[default]
    Start,
    Number {
        kind: u8,
        value: u64,
        is_negative: bool,
    },
    Line {
        is_kept: bool,
    },
    /// `left` includes the CRLF.
    Bulk {
        left: u64,
        is_kept: bool,
    },
}

/// The framing of one direction.
#[derive(Debug, Default)]
pub(super) struct Scanner {
    state: State,
    /// Values of the message that follow the current one.
    values_left: u64,
    message: Message,
}

impl Scanner {
    /// Whether no message has arrived in part.
    pub(super) fn is_at_boundary(&self) -> bool {
        matches!(self.state, State::Start) && self.message.kind == 0 && self.values_left == 0
    }

    /// Passes each message that ends in `data` to `on_message`.
    pub(super) fn scan(
        &mut self,
        mut data: &[u8],
        is_client: bool,
        mut on_message: impl FnMut(&Message) -> Result<(), StopCause>,
    ) -> Result<(), StopCause> {
        while !data.is_empty() {
            if let Some(rest) = self.read_whole_message(data, is_client) {
                data = rest;
            } else if !self.read_value(&mut data, is_client)? {
                continue;
            }
            self.state = State::Start;
            if self.values_left > 0 {
                self.values_left -= 1;
            } else {
                on_message(&self.message)?;
                self.message = Message::default();
            }
        }
        Ok(())
    }

    /// The fast path for pipelines: a command or a string reply that is whole in `data`. Returns what follows it.
    #[inline]
    fn read_whole_message<'a>(&mut self, data: &'a [u8], is_client: bool) -> Option<&'a [u8]> {
        if self.message.kind != 0 || self.values_left > 0 || !matches!(self.state, State::Start) {
            return None;
        }
        let rest = if is_client {
            let (strings, rest) = split_length(data.strip_prefix(b"*")?)?;
            let (name, rest) = split_bulk(rest).filter(|(name, _)| !name.eq_ignore_ascii_case(b"client"))?;
            let rest = (0..strings.checked_sub(1)?).try_fold(rest, |rest, _| Some(split_bulk(rest)?.1))?;
            self.message.first.extend(name);
            self.message.strings = strings;
            rest
        } else {
            data.strip_prefix(b"+OK\r\n").or_else(|| Some(split_bulk(data)?.1))?
        };
        self.message.kind = data[0];
        Some(rest)
    }

    /// Returns whether a value, or the header of an aggregate, has ended.
    #[inline]
    fn read_value(&mut self, data: &mut &[u8], is_client: bool) -> Result<bool, StopCause> {
        if matches!(self.state, State::Start) {
            self.state = self.begin(data, is_client)?;
        }
        if let State::Number { kind, mut value, mut is_negative } = self.state {
            loop {
                match data.split_off_first() {
                    Some(digit @ b'0'..=b'9') => {
                        value = value.saturating_mul(10).saturating_add(u64::from(digit - b'0'))
                    }
                    Some(b'\n') => break,
                    Some(b'\r' | b'+') => {}
                    Some(b'-') => is_negative = true,
                    Some(_) => return Err(StopCause::Malformed),
                    None => {
                        self.state = State::Number { kind, value, is_negative };
                        return Ok(false);
                    }
                }
            }
            // A negative length is a null.
            if is_negative || self.end_number(kind, value) {
                return Ok(true);
            }
        }
        let (text, taken, is_kept, has_ended) = match &mut self.state {
            State::Bulk { left, is_kept } => {
                let taken = (*left).min(data.len() as u64);
                let text = taken.min(left.saturating_sub(2));
                *left -= taken;
                (text as usize, taken as usize, *is_kept, *left == 0)
            }
            State::Line { is_kept } => match data.iter().position(|byte| *byte == b'\n') {
                Some(end) => (end, end + 1, *is_kept, true),
                None => (data.len(), data.len(), *is_kept, false),
            },
            State::Start | State::Number { .. } => return Ok(false),
        };
        if is_kept {
            self.message.first.extend(&data[..text]);
        }
        *data = &data[taken..];
        Ok(has_ended)
    }

    #[inline]
    fn begin(&mut self, data: &mut &[u8], is_client: bool) -> Result<State, StopCause> {
        let kind = data.first().copied().unwrap_or_default();
        let is_outermost = self.message.kind == 0 && self.values_left == 0;
        if is_client && is_outermost && kind != b'*' {
            self.message.kind = INLINE;
            return match kind {
                TLS_HANDSHAKE => Err(StopCause::Encrypted),
                _ if kind.is_ascii_alphabetic() || kind.is_ascii_whitespace() => {
                    Ok(State::Line { is_kept: true })
                }
                _ => Err(StopCause::Malformed),
            };
        }
        if is_outermost && kind != b'|' {
            self.message.kind = kind;
        }
        data.split_off_first();
        match kind {
            _ if is_client && !is_outermost && kind != b'$' => Err(StopCause::Malformed),
            b'$' | b'*' | b':' | b'!' | b'=' | b'%' | b'~' | b'>' | b'|' => {
                Ok(State::Number { kind, value: 0, is_negative: false })
            }
            b'+' | b'-' | b'_' | b'#' | b',' | b'(' => {
                Ok(State::Line { is_kept: is_outermost && kind == b'-' })
            }
            _ => Err(StopCause::Malformed),
        }
    }

    /// Returns `false` if a string follows.
    #[inline]
    fn end_number(&mut self, kind: u8, number: u64) -> bool {
        let message = &mut self.message;
        let values = match kind {
            b'$' | b'!' | b'=' => {
                let has_name = matches!(message.kind, b'*' | b'>' | b'!');
                let is_subcommand =
                    message.strings == 1 && message.first.as_bytes().eq_ignore_ascii_case(b"client");
                if is_subcommand {
                    message.first.extend(b" ");
                }
                let is_kept = has_name && (message.strings == 0 || is_subcommand);
                message.strings = message.strings.saturating_add(has_name.into());
                self.state = State::Bulk { left: number.saturating_add(2), is_kept };
                return false;
            }
            b':' => {
                message.last_integer = number;
                0
            }
            b'%' => number.saturating_mul(2),
            // Attributes come before the value that they describe.
            b'|' => number.saturating_mul(2).saturating_add(1),
            _ => number,
        };
        self.values_left = self.values_left.saturating_add(values);
        true
    }
}

#[inline]
fn split_length(mut data: &[u8]) -> Option<(u32, &[u8])> {
    let mut length = 0_u32;
    while let [digit @ b'0'..=b'9', rest @ ..] = data {
        (length, data) = (length.checked_mul(10)?.checked_add(u32::from(digit - b'0'))?, rest);
    }
    Some((length, data.strip_prefix(b"\r\n")?))
}

#[inline]
fn split_bulk(data: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = split_length(data.strip_prefix(b"$")?)?;
    let (text, rest) = rest.split_at_checked(length as usize)?;
    Some((text, rest.get(2..)?))
}
