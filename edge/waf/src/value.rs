//! A value, with what rules have found out about it: dozens of them transform and search it in the same way.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::ops::Deref;

use crate::alphabet::Alphabet;
use crate::limit::{Budget, Limit, STORED_BYTES_MAX};
use crate::prefilter::{LiteralGroups, LiteralIndex, Prefilter};
use crate::text::Text;
use crate::transform::Transform;

pub(crate) struct Value {
    pub(crate) text: Text,
    pub(crate) alphabet: Alphabet,
    literals: OnceCell<Box<LiteralGroups>>,
    outputs: OnceCell<Box<Output>>,
}

/// What a transformation makes of a value. It is in a list, which can grow while its members are borrowed.
struct Output {
    transform: u8,
    /// `None` if the value stays as it is.
    value: Option<Value>,
    next: OnceCell<Box<Self>>,
}

impl Value {
    #[inline]
    pub(crate) fn new(text: Text) -> Self {
        Self { alphabet: Alphabet::of(&text), text, literals: OnceCell::new(), outputs: OnceCell::new() }
    }

    #[inline(always)]
    pub(crate) fn passes(&self, prefilter: &Prefilter, index: &LiteralIndex, budget: &Budget) -> bool {
        prefilter.admits(self.alphabet, |group| match self.literals.get() {
            Some(groups) => groups.contains(group),
            None => self.scan(index, budget).is_none_or(|groups| groups.contains(group)),
        })
    }

    /// A scan that can't be kept would cost as much as the search that it saves.
    #[inline(never)]
    fn scan(&self, index: &LiteralIndex, budget: &Budget) -> Option<&LiteralGroups> {
        let has_room = budget.reserve_memo(size_of::<LiteralGroups>());
        // A search that follows notices that the time is up.
        (has_room && budget.spend(self.len()).is_ok())
            .then(|| &**self.literals.get_or_init(|| Box::new(index.scan(self))))
    }

    /// `None` if the value stays as it is.
    pub(crate) fn transformed(&self, transform: &Transform, budget: &Budget) -> Result<Option<Self>, Limit> {
        budget.spend(self.len())?;
        let output = (transform.apply)(self);
        if output.len() > STORED_BYTES_MAX {
            return Err(Limit::Size);
        }
        Ok((output != **self).then(|| Self::new(Text::new(&output))))
    }

    /// Like [`Self::transformed`], but only once for all rules, as long as the budget has room.
    #[inline]
    pub(crate) fn memoized(
        &self,
        transform: &Transform,
        budget: &Budget,
    ) -> Result<Option<Cow<'_, Self>>, Limit> {
        let mut place = &self.outputs;
        while let Some(output) = place.get() {
            if output.transform == transform.id {
                return Ok(output.value.as_ref().map(Cow::Borrowed));
            }
            place = &output.next;
        }
        let value = self.transformed(transform, budget)?;
        if !budget.reserve_memo(size_of::<Output>() + value.as_ref().map_or(0, |value| value.len())) {
            return Ok(value.map(Cow::Owned));
        }
        if let Some((value, literals)) = value.as_ref().zip(self.literals.get())
            && value.eq_ignore_ascii_case(self)
            && budget.reserve_memo(size_of::<LiteralGroups>())
        {
            value.literals.get_or_init(|| literals.clone());
        }
        let output =
            place.get_or_init(|| Box::new(Output { transform: transform.id, value, next: OnceCell::new() }));
        Ok(output.value.as_ref().map(Cow::Borrowed))
    }
}

impl Clone for Value {
    /// Without what is memoized, which the budget has counted once.
    fn clone(&self) -> Self {
        Self {
            text: self.text.clone(),
            alphabet: self.alphabet,
            literals: OnceCell::new(),
            outputs: OnceCell::new(),
        }
    }
}

impl Deref for Value {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.text
    }
}
