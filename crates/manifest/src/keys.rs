//! The keys of the manifest's tables. The parser's lists, the manual's tables and the JSON Schema derive from them
//! (decision 101).

pub(crate) mod app;
pub(crate) mod host;
pub(crate) mod protection;
pub(crate) mod service;

/// The keys of one table. Only the generators, which run as tests, need more than their names.
pub(crate) struct KeyTable {
    pub names: &'static [&'static str],
    /// The heading of its section in the manual.
    #[cfg(test)]
    pub heading: &'static str,
    #[cfg(test)]
    pub rows: &'static [Row],
}

/// The description of one key, in Markdown.
#[cfg(test)]
#[derive(Clone, Copy)]
pub(crate) struct Row {
    pub key: &'static str,
    /// A line of a manifest, or the header of a table. The JSON Schema takes the key's type from it.
    pub example: &'static str,
    /// The behaviour without the key; a value is in backticks.
    pub default: &'static str,
    pub text: &'static str,
}

/// Makes a [`KeyTable`] from its heading and its keys, in the manual's order. A key can have several rows.
macro_rules! key_table {
    ($heading:literal; $($key:literal $({ $($field:ident: $value:literal,)+ })+)+) => {
        KeyTable {
            names: &[$($key),+],
            #[cfg(test)]
            heading: $heading,
            #[cfg(test)]
            rows: &[$($(crate::keys::Row { key: $key, $($field: $value,)+ }),+),+],
        }
    };
}

use key_table;
