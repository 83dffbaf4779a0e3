//! The variables that rules set: `TX`, and what matched last.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::decode::integer;
use crate::limit::{Budget, Limit, STORED_BYTES_MAX};
use crate::rule::{Assignment, Change, Piece, Selector, Target, Template};
use crate::slots::{CAPTURE_SLOTS, SlotTable};
use crate::text::Text;
use crate::value::Value;
use crate::variables::{Collection, Field, Variables};
use crate::{Tuning, platform};

/// What a variable takes beside its name and value.
const ENTRY_BYTES: usize = 48;

pub(super) struct Store<'r> {
    table: &'r SlotTable,
    slots: Vec<Option<Text>>,
    /// Variables that no rule names in full, by their names in lower case.
    others: BTreeMap<Box<[u8]>, Text>,
    stored_bytes: usize,
    paranoia: u8,
    pub(super) score: i64,
    pub(super) last_match: Option<MatchedVariable>,
    /// Of the link before.
    pub(super) matches: Vec<MatchedVariable>,
    /// Of the link that runs.
    pub(super) new_matches: Vec<MatchedVariable>,
}

#[derive(Clone)]
pub(super) struct MatchedVariable {
    pub(super) collection: Collection,
    pub(super) name: Text,
    pub(super) value: Text,
}

impl<'r> Store<'r> {
    pub(super) fn new(table: &'r SlotTable, tuning: &Tuning<'_>, media_type: &str) -> Self {
        let mut store = Self {
            table,
            slots: table.names.iter().map(|_| None).collect(),
            others: BTreeMap::new(),
            stored_bytes: 0,
            paranoia: tuning.paranoia.max(1),
            score: 0,
            last_match: None,
            matches: Vec::new(),
            new_matches: Vec::new(),
        };
        for (name, value) in platform::presets(tuning, media_type) {
            store.put(table.find(name.as_bytes()), name.as_bytes(), Some(value));
        }
        store
    }

    pub(super) fn slot(&self, slot: usize) -> Option<&[u8]> {
        self.slots[slot].as_deref()
    }

    /// The name and the value of a target such as `TX:score`. `None` for other kinds of targets.
    #[inline]
    pub(super) fn named<'t>(&self, target: &'t Target) -> Option<(&'t [u8], Option<&Text>)> {
        match (&target.slots[..], &target.selector) {
            (&[slot], Selector::Name(name)) => Some((name, self.slots[slot].as_ref())),
            _ => None,
        }
    }

    /// The fields among which the target's selector chooses.
    pub(super) fn candidates<'a>(&self, target: &Target, variables: &'a Variables) -> Cow<'a, [Field]> {
        let field =
            |name: &[u8], value: &Text| Field { name: Text::new(name), value: Value::new(value.clone()) };
        let value =
            |matched: &MatchedVariable| field(&matched.collection.label(&matched.name), &matched.value);
        let name = |matched: &MatchedVariable| {
            let label = matched.collection.label(&matched.name);
            Field::new(&label, &label)
        };
        match target.collection {
            Collection::Transaction => {
                let entry = |&slot: &usize| Some((&self.table.names[slot], self.slots[slot].as_ref()?));
                let mut entries: Vec<_> = target.slots.iter().filter_map(entry).collect();
                if !matches!(target.selector, Selector::Name(_)) {
                    entries.extend(&self.others);
                    entries.sort_by_key(|&(name, _)| name);
                }
                entries.into_iter().map(|(name, value)| field(name, value)).collect()
            }
            Collection::LastMatch => self.last_match.iter().map(value).collect(),
            Collection::LastMatchName => self.last_match.iter().map(name).collect(),
            Collection::Matches => self.matches.iter().map(value).collect(),
            Collection::MatchNames => self.matches.iter().map(name).collect(),
            collection => variables.fields(collection).into(),
        }
    }

    #[inline]
    pub(super) fn expand<'a>(
        &self,
        template: &'a Template,
        variables: &Variables,
        budget: &Budget,
    ) -> Result<Cow<'a, [u8]>, Limit> {
        match &template.0[..] {
            [Piece::Text(text)] => Ok(text.into()),
            pieces => self.join(pieces, variables, budget).map(Cow::Owned),
        }
    }

    fn join(&self, pieces: &[Piece], variables: &Variables, budget: &Budget) -> Result<Vec<u8>, Limit> {
        let mut out = Vec::with_capacity(64);
        for piece in pieces {
            match piece {
                Piece::Text(text) => out.extend(text),
                Piece::Macro(target) if let Some((_, value)) = self.named(target) => {
                    out.extend_from_slice(value.map_or(b"", |value| value));
                    budget.spend(out.len())?;
                }
                Piece::Macro(target) => {
                    let fields = self.candidates(target, variables);
                    let field =
                        fields.iter().find(|field| target.selector.takes(&field.name, budget) == Ok(true));
                    out.extend_from_slice(field.map_or(b"", |field| &field.value));
                    budget.spend(fields.len() + out.len())?;
                }
            }
            if out.len() > STORED_BYTES_MAX {
                return Err(Limit::Size);
            }
        }
        Ok(out)
    }

    pub(super) fn assign(
        &mut self,
        assignment: &Assignment,
        variables: &Variables,
        budget: &Budget,
    ) -> Result<(), Limit> {
        let mut name = self.expand(&assignment.name, variables, budget)?;
        let slot = assignment.slot.or_else(|| {
            name.to_mut().make_ascii_lowercase();
            self.table.find(&name)
        });
        let before = || {
            let value = slot.map_or_else(|| self.others.get(&*name), |slot| self.slots[slot].as_ref());
            value.map_or(0, |value| integer(value))
        };
        let value = match &assignment.change {
            Change::Remove => None,
            Change::Set(value) => Some(Text::new(&self.expand(value, variables, budget)?)),
            Change::Add { sign, amount } => {
                let amount = sign * integer(&self.expand(amount, variables, budget)?);
                Some(Text::decimal(before().saturating_add(amount)))
            }
        };
        if assignment.score_level.is_some_and(|level| level <= self.paranoia) {
            self.score =
                self.score.saturating_sub(before()).saturating_add(value.as_deref().map_or(0, integer));
        }
        self.put(slot, &name, value);
        self.check_size()
    }

    pub(super) fn capture(
        &mut self,
        value: &[u8],
        mut groups: impl Iterator<Item = Range<usize>>,
    ) -> Result<(), Limit> {
        for slot in 0..CAPTURE_SLOTS {
            let group = groups.next().map(|group| Text::new(&value[group]));
            if group.is_none() && self.slots[slot].is_none() {
                break;
            }
            self.put(Some(slot), &self.table.names[slot], group);
            self.check_size()?;
        }
        Ok(())
    }

    fn put(&mut self, slot: Option<usize>, name: &[u8], value: Option<Text>) {
        let size = |value: &Text| ENTRY_BYTES + name.len() + value.len();
        self.stored_bytes += value.as_ref().map_or(0, size);
        let old = match (slot, value) {
            (Some(slot), value) => std::mem::replace(&mut self.slots[slot], value),
            (None, Some(value)) => self.others.insert(name.into(), value),
            (None, None) => self.others.remove(name),
        };
        self.stored_bytes -= old.as_ref().map_or(0, size);
    }

    fn check_size(&self) -> Result<(), Limit> {
        if self.stored_bytes > STORED_BYTES_MAX { Err(Limit::Size) } else { Ok(()) }
    }
}
