//! The ABI's encoding of header maps: their number, the lengths of each name and value, and then each with a NUL.

pub(crate) type Pair<'a> = (&'a [u8], &'a [u8]);

const PAIRS_MAX: usize = 256;

pub(crate) fn encode(pairs: &[Pair<'_>]) -> Vec<u8> {
    let texts = || pairs.iter().flat_map(|(name, value)| [*name, *value]);
    let lengths = std::iter::once(pairs.len()).chain(texts().map(<[u8]>::len));
    let mut bytes: Vec<u8> = lengths.flat_map(|length| (length as u32).to_le_bytes()).collect();
    for text in texts() {
        bytes.extend_from_slice(text);
        bytes.push(0);
    }
    bytes
}

pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<Pair<'_>>> {
    if matches!(bytes, [] | [0]) {
        return Some(Vec::new());
    }
    let (count, rest) = bytes.split_first_chunk()?;
    let count = Some(u32::from_le_bytes(*count) as usize).filter(|count| *count <= PAIRS_MAX)?;
    let (lengths, mut texts) = rest.split_at_checked(8 * count)?;
    let mut lengths = lengths.as_chunks().0.iter().map(|length| u32::from_le_bytes(*length) as usize);
    let mut next = || {
        let text = texts.split_off(..lengths.next()?)?;
        texts.split_off_first().map(|_nul| text)
    };
    (0..count).map(|_| Some((next()?, next()?))).collect()
}
