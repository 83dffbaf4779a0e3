//! Finds the literals of all rules in one pass over a value.

use foldhash::HashMap;

/// Up to eight bytes in lower case, the last in the lowest bits. Zeros in front are not part of it.
pub(super) type Literal = u64;

pub(super) fn append(literal: Literal, byte: u8) -> Literal {
    literal << 8 | u64::from(byte.to_ascii_lowercase())
}

pub(super) fn length(literal: Literal) -> usize {
    8 - literal.leading_zeros() as usize / 8
}

/// The groups of which a value has a literal.
#[derive(Clone, Copy, Default)]
pub(crate) struct LiteralGroups([u64; 4]);

impl LiteralGroups {
    pub(crate) fn contains(&self, group: u8) -> bool {
        self.0[usize::from(group / 64)] & 1 << (group % 64) != 0
    }
}

/// An automaton for thousands of literals would not stay in the CPU's cache, as this table does.
pub(crate) struct LiteralIndex {
    /// By the hash of their last four bytes: a bit for each length that literals have.
    lengths: Box<[u8; 1 << 16]>,
    groups: HashMap<Literal, LiteralGroups>,
    last_group: u8,
}

impl LiteralIndex {
    /// Takes literals of at least two bytes. Beyond 256, groups share numbers, which only admits more values.
    pub(super) fn add_group(&mut self, literals: &[Literal]) -> u8 {
        let group = self.last_group.wrapping_add(1);
        self.last_group = group;
        for &literal in literals {
            self.lengths[hash(literal)] |= 1 << (length(literal) - 1);
            self.groups.entry(literal).or_default().0[usize::from(group / 64)] |= 1 << (group % 64);
        }
        group
    }

    pub(crate) fn scan(&self, text: &[u8]) -> LiteralGroups {
        let (mut found, mut window) = (LiteralGroups::default(), 0);
        for &byte in text {
            window = append(window, byte);
            let mut lengths = (self.lengths[hash(window)] & !0b111)
                | (self.lengths[hash(window & 0xff_ffff)] & 0b100)
                | (self.lengths[hash(window & 0xffff)] & 0b10);
            while lengths != 0 {
                let literal = window & (u64::MAX >> (56 - 8 * lengths.trailing_zeros()));
                if let Some(groups) = self.groups.get(&literal) {
                    found.0.iter_mut().zip(groups.0).for_each(|(found, more)| *found |= more);
                }
                lengths &= lengths - 1;
            }
        }
        found
    }
}

impl Default for LiteralIndex {
    fn default() -> Self {
        Self { lengths: Box::new([0; _]), groups: HashMap::default(), last_group: 0 }
    }
}

fn hash(literal: Literal) -> usize {
    ((literal as u32).wrapping_mul(0x9e37_79b1) >> 16) as usize
}
