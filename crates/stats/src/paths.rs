//! Finds the templates of paths, such as `/users/{id}`, and keeps a value for each with its method.
//!
//! The templates are a tree of segments. Ids are recognized by their letters. Any other place becomes a parameter once
//! it has seen too many different segments; what was counted below them is merged then. Edges and sidecars learn from
//! requests, and control learns the same way from their templates.

mod segment;

use atoll_model::AppProtocol;
use segment::Kind;
use std::collections::BTreeMap;
use std::iter::from_fn;

/// Maximum segments in one tree.
pub const NODES_MAX: usize = 1024;
/// A template has at most this many segments and bytes, and then [`REST`].
const DEPTH_MAX: usize = 10;
const PATH_BYTES_MAX: usize = 256;
/// Stands for the remaining segments of a long path.
pub const REST: &str = "{rest}";
/// A word needs this many requests to stay beside a new parameter, as `/users/me` does.
const ESTABLISHED: u64 = 10;
const METHODS: [&str; 10] =
    ["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS", "QUERY", "CONNECT", "TRACE"];

/// The method if it is a standard one, else `_OTHER`, as OpenTelemetry has it.
#[must_use]
pub fn known_method(method: &str) -> &'static str {
    METHODS.into_iter().find(|known| *known == method).unwrap_or("_OTHER")
}

/// Whether a segment of a template, other than [`REST`], stands for several segments of paths.
#[must_use]
pub fn is_parameter(segment: &str) -> bool {
    Kind::of_parameter(segment).is_some()
}

/// Whether requests with `segment` may have been counted under a parameter.
#[must_use]
pub fn may_stand_for(parameter: &str, segment: &str) -> bool {
    Kind::of_parameter(parameter) != Some(Kind::Id) || Kind::of(segment) == Kind::Id
}

/// A value that can take up another one when two templates turn out to be one.
pub trait Merge: Default {
    /// Adds what `other` has counted.
    fn merge(&mut self, other: &Self);
}

/// A path to look up.
#[derive(Debug, Clone, Copy)]
pub struct PathLookup<'a> {
    /// Any method; unknown ones share a value.
    pub method: &'a str,
    /// Without the query.
    pub path: &'a str,
    /// Whether `path` is a template of another tree, whose parameters are believed.
    pub is_template: bool,
    /// Whether a new template may be made for it.
    pub may_learn: bool,
    /// The number of requests that it stands for.
    pub requests: u64,
}

/// The templates of one service.
#[derive(Debug, Default)]
pub struct Paths<T> {
    /// Its own values are for paths without a template.
    root: Node<T>,
    nodes: usize,
}

#[derive(Debug, Default)]
struct Node<T> {
    children: Vec<(Box<str>, Self)>,
    values: Vec<(&'static str, T)>,
    requests: u64,
}

impl<T: Merge> Paths<T> {
    /// The number of segments in the tree, which its memory follows.
    #[must_use]
    pub const fn nodes(&self) -> usize {
        self.nodes
    }

    /// Whether it has no value at all.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.nodes == 0 && self.root.values.is_empty()
    }

    /// Changes the value of a path's template, or else that of all paths without one.
    pub fn update(&mut self, visit: PathLookup<'_>, change: impl FnOnce(&mut T)) {
        if visit.is_template
            && let Some(protocol) = AppProtocol::from_method(visit.method)
        {
            return change(self.command(visit).value(protocol.method()));
        }
        let method = known_method(visit.method);
        match self.find(visit).filter(|node| visit.may_learn || !node.values.is_empty()) {
            Some(node) => change(node.value(method)),
            None => change(self.root.value(method)),
        }
    }

    /// A database's commands are from a fixed list, and never become a parameter.
    fn command(&mut self, visit: PathLookup<'_>) -> &mut Node<T> {
        let name = visit.path.trim_start_matches('/');
        let is_new = self.root.position(name).is_err();
        let has_room =
            visit.may_learn && self.nodes < NODES_MAX && (1..=PATH_BYTES_MAX).contains(&name.len());
        if is_new && !has_room {
            return &mut self.root;
        }
        self.nodes += usize::from(is_new);
        let index = self.root.position_or_insert(name);
        &mut self.root.children[index].1
    }

    fn find(&mut self, visit: PathLookup<'_>) -> Option<&mut Node<T>> {
        let mut node = &mut self.root;
        for (depth, (segment, is_cut)) in segments(visit.path.strip_prefix('/')?).enumerate() {
            let is_parameter =
                is_cut || (visit.is_template && (segment == REST || Kind::of_parameter(segment).is_some()));
            let known =
                node.position(segment).or_else(|_| node.parameter_for(segment, is_parameter).ok_or(()));
            let index = match known {
                Ok(index) => index,
                Err(()) if !visit.may_learn => return None,
                Err(()) => node.learn(segment, is_parameter, depth == 0, &mut self.nodes)?,
            };
            node = &mut node.children[index].1;
            node.requests = node.requests.saturating_add(visit.requests);
        }
        Some(node)
    }

    /// Visits each value with its method and template, and removes those that `keep` does not want. The template of
    /// paths without one is empty.
    pub fn retain(&mut self, mut keep: impl FnMut(&'static str, &str, &mut T) -> bool) {
        self.nodes = self.root.retain(&mut String::new(), &mut keep);
    }

    /// Visits each value as [`Self::retain`] does.
    pub fn for_each(&self, mut visit: impl FnMut(&'static str, &str, &T)) {
        self.root.for_each(&mut String::new(), &mut visit);
    }
}

/// The segments of a path, each with whether it stands for the rest of a long one.
fn segments(path: &str) -> impl Iterator<Item = (&str, bool)> {
    let (mut rest, mut depth) = (Some(path), 0);
    from_fn(move || {
        let text = rest.take()?;
        depth += 1;
        if depth > DEPTH_MAX || path.len() - text.len() > PATH_BYTES_MAX {
            return Some((REST, true));
        }
        let end = text.bytes().position(|byte| byte == b'/').unwrap_or(text.len());
        rest = text.get(end + 1..);
        Some((&text[..end], false))
    })
}

impl<T: Merge> Node<T> {
    fn position(&self, segment: &str) -> Result<usize, usize> {
        self.children.binary_search_by(|(known, _)| (**known).cmp(segment))
    }

    fn position_or_insert(&mut self, segment: &str) -> usize {
        self.position(segment).unwrap_or_else(|index| {
            self.children.reserve_exact(1);
            self.children.insert(index, (segment.into(), Self::default()));
            index
        })
    }

    fn value(&mut self, method: &'static str) -> &mut T {
        let index = self.values.iter().position(|(known, _)| *known == method).unwrap_or_else(|| {
            self.values.reserve_exact(1);
            self.values.push((method, T::default()));
            self.values.len() - 1
        });
        &mut self.values[index].1
    }

    /// The parameter that covers a segment. The one for words covers all kinds.
    fn parameter_for(&self, segment: &str, is_parameter: bool) -> Option<usize> {
        if segment.is_empty() {
            return None;
        }
        let of_kind = (!is_parameter).then(|| self.position(Kind::of(segment).parameter()).ok()).flatten();
        of_kind.or_else(|| self.position(Kind::Word.parameter()).ok())
    }

    /// Makes a child for a new segment, and keeps `nodes` true. `None` if the tree is full.
    fn learn(
        &mut self,
        segment: &str,
        is_parameter: bool,
        is_root: bool,
        nodes: &mut usize,
    ) -> Option<usize> {
        let kind = match is_parameter {
            true => Kind::of_parameter(segment),
            false => (!segment.is_empty()).then(|| Kind::of(segment)),
        };
        let is_full = *nodes >= NODES_MAX;
        let literals = kind.map_or(0, |kind| {
            self.children.iter().filter(|(known, _)| literal_kind(known) == Some(kind)).count()
        });
        match kind {
            // A full tree gives details up sooner.
            Some(kind)
                if literals > 0
                    && (is_parameter || literals >= kind.literals_max() / if is_full { 4 } else { 1 }) =>
            {
                let before = self.size();
                let index = self.generalize(kind, is_root);
                *nodes = *nodes + self.size() - before;
                Some(index)
            }
            _ if is_full => None,
            _ => {
                *nodes += 1;
                Some(self.position_or_insert(if kind == Some(Kind::Id) {
                    Kind::Id.parameter()
                } else {
                    segment
                }))
            }
        }
    }

    /// Merges the children of a kind into its parameter, whose position it returns.
    fn generalize(&mut self, kind: Kind, is_root: bool) -> usize {
        let all = self.requests;
        let is_covered = |(segment, child): &mut (Box<str>, Self)| match literal_kind(segment) {
            // Apps that answer every path with their start page get scanned at the root.
            Some(Kind::Word) if child.requests >= ESTABLISHED && (is_root || child.requests >= all / 8) => {
                false
            }
            own => own == Some(kind) || (kind == Kind::Word && !segment.is_empty()),
        };
        let covered: Vec<_> = self.children.extract_if(.., is_covered).collect();
        let index = self.position_or_insert(kind.parameter());
        self.children[index].1.absorb(covered.into_iter().map(|(_, child)| child).collect());
        index
    }

    fn absorb(&mut self, others: Vec<Self>) {
        let mut below = BTreeMap::<Box<str>, Vec<Self>>::new();
        for other in others {
            self.requests = self.requests.saturating_add(other.requests);
            other.values.iter().for_each(|(method, value)| self.value(method).merge(value));
            other
                .children
                .into_iter()
                .for_each(|(segment, child)| below.entry(segment).or_default().push(child));
        }
        for (segment, children) in below {
            let index = self.position_or_insert(&segment);
            self.children[index].1.absorb(children);
        }
        // Together, they may show a parameter that none has shown alone.
        for kind in Kind::ALL {
            let literals =
                self.children.iter().filter(|(known, _)| literal_kind(known) == Some(kind)).count();
            if literals > kind.literals_max() || (literals > 0 && self.position(kind.parameter()).is_ok()) {
                self.generalize(kind, false);
            }
        }
    }

    /// The number of nodes below this one.
    fn size(&self) -> usize {
        self.children.iter().map(|(_, child)| 1 + child.size()).sum()
    }

    /// Returns the number of nodes that stay below this one.
    fn retain(
        &mut self,
        path: &mut String,
        keep: &mut impl FnMut(&'static str, &str, &mut T) -> bool,
    ) -> usize {
        self.values.retain_mut(|(method, value)| keep(method, path, value));
        let (length, mut size) = (path.len(), 0);
        self.children.retain_mut(|(segment, child)| {
            path.extend(["/", segment]);
            let below = child.retain(path, keep);
            path.truncate(length);
            let stays = below > 0 || !child.values.is_empty();
            size += below + usize::from(stays);
            stays
        });
        size
    }

    fn for_each(&self, path: &mut String, visit: &mut impl FnMut(&'static str, &str, &T)) {
        self.values.iter().for_each(|(method, value)| visit(method, path, value));
        let length = path.len();
        for (segment, child) in &self.children {
            path.extend(["/", segment]);
            child.for_each(path, visit);
            path.truncate(length);
        }
    }
}

/// `None` for parameters, and for what follows a last slash.
fn literal_kind(segment: &str) -> Option<Kind> {
    (!segment.is_empty() && !segment.starts_with('{')).then(|| Kind::of(segment))
}

#[cfg(test)]
mod tests;
