//! Numbers for the `TX` variables that rules name, so that a request need not look them up.

use foldhash::HashMap;

/// The groups of a capture, `TX:0` to `TX:9`, have the first slots.
pub(crate) const CAPTURE_SLOTS: usize = 10;

/// Names are in lower case.
pub(crate) struct SlotTable {
    pub(crate) names: Vec<Box<[u8]>>,
    slots: HashMap<Box<[u8]>, usize>,
}

impl SlotTable {
    pub(crate) fn new() -> Self {
        let mut table = Self { names: Vec::new(), slots: HashMap::default() };
        (b'0'..).take(CAPTURE_SLOTS).for_each(|digit| _ = table.intern(&[digit]));
        table
    }

    pub(crate) fn intern(&mut self, name: &[u8]) -> usize {
        *self.slots.entry(name.into()).or_insert_with(|| {
            self.names.push(name.into());
            self.names.len() - 1
        })
    }

    pub(crate) fn find(&self, name: &[u8]) -> Option<usize> {
        self.slots.get(name).copied()
    }
}
