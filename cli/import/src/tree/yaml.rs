//! Reads YAML into a tree: aliases and merge keys are resolved, and their expansion is bounded.

use super::{DEPTH_MAX, Entry, Node, OVERRIDE, RESET, Value};
use crate::ImportError;
use crate::notes::Notes;
use granit_parser::{Event, Parser, ScalarStyle, ScanError, Tag};
use std::collections::{HashMap, HashSet};

/// Maximum number of values, with those that aliases repeat.
const NODES_MAX: usize = 100_000;
/// Maximum length of all texts together, with those that aliases repeat.
const TEXT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Reads the first document.
pub(crate) fn read(text: &str, notes: &mut Notes) -> Result<Node, ImportError> {
    let mut builder = Builder::default();
    let mut further = None;
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| unreadable(text, &error))?;
        let line = span.start.line().max(1);
        match event {
            Event::DocumentStart { .. } if builder.root.is_some() => further = Some(line),
            // Nothing but comments after a `---`.
            Event::Scalar { value, .. } if further.is_some() && value.is_empty() => {}
            Event::Scalar { .. } | Event::SequenceStart { .. } | Event::MappingStart { .. }
                if further.is_some() =>
            {
                let what =
                    "only the first document of the file was read: import the others from files of their own";
                notes.todo(further.unwrap_or(line), "---", what);
                break;
            }
            event => {
                if let Some(name) = builder.reformatted_variable(&event) {
                    let what = "the value stays as written, where Compose and other YAML readers reformat the number: put it in quotes";
                    notes.lost(line, name, what);
                }
                builder.take(event, line)?;
            }
        }
    }
    Ok(builder.root.unwrap_or(Node { line: 1, value: Value::Null }))
}

fn unreadable(text: &str, error: &ScanError) -> ImportError {
    let at = error.marker().line().max(1);
    // A tab ends the text of the line before it, which the parser then names.
    let is_tabbed = |line: &&str| line.trim_start_matches(' ').starts_with('\t');
    let tabbed = text.lines().skip(at - 1).take(2).position(|line| is_tabbed(&line));
    match tabbed {
        Some(after) => {
            ImportError::new(at + after, "not valid YAML: the line is indented with a tab; use spaces")
        }
        None => ImportError::new(at, format!("not valid YAML: {}", error.info())),
    }
}

/// A list or map that has begun.
struct OpenCollection {
    node: Node,
    anchor: usize,
    tag: Option<&'static str>,
    /// The key whose value comes next.
    key: Option<Entry>,
    /// The keys so far, with their lines.
    keys: HashMap<String, usize>,
}

/// How much a value holds.
#[derive(Clone, Copy, Default)]
struct Size {
    nodes: usize,
    bytes: usize,
}

#[derive(Default)]
struct Builder {
    open: Vec<OpenCollection>,
    root: Option<Node>,
    anchors: HashMap<usize, (Node, Size)>,
    total: Size,
}

impl Builder {
    /// The variable that gets a plain scalar such as `1.50` or `007`, if the event is one.
    fn reformatted_variable(&self, event: &Event<'_>) -> Option<&str> {
        let Event::Scalar { value, style: ScalarStyle::Plain { .. }, .. } = event else { return None };
        let name = &self.open.last()?.key.as_ref()?.key;
        let is_number =
            value.starts_with(|first: char| first.is_ascii_digit()) && !name.contains(char::is_lowercase);
        let formatted = value.parse::<u64>().map(|whole| whole.to_string());
        let formatted = formatted.ok().or_else(|| Some(value.parse::<f64>().ok()?.to_string()))?;
        (is_number && formatted != **value).then_some(name)
    }

    fn take(&mut self, event: Event<'_>, line: usize) -> Result<(), ImportError> {
        match event {
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let is_null = matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                let value = match matches!(style, ScalarStyle::Plain { .. }) && is_null {
                    true => Value::Null,
                    false => Value::Text(text.into_owned()),
                };
                self.close(tagged(Node { line, value }, merge_tag(tag.as_deref())), anchor)
            }
            Event::SequenceStart { anchor_id: anchor, tag, .. } => {
                self.begin(Value::List(Vec::new()), anchor, merge_tag(tag.as_deref()), line)
            }
            Event::MappingStart { anchor_id: anchor, tag, .. } => {
                self.begin(Value::Map(Vec::new()), anchor, merge_tag(tag.as_deref()), line)
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => match self.open.pop() {
                Some(mut open) => {
                    if let Value::Map(entries) = &mut open.node.value {
                        merge(entries);
                    }
                    self.close(tagged(open.node, open.tag), open.anchor)
                }
                None => Ok(()),
            },
            Event::Alias { anchor_id: anchor, .. } => {
                let Some((node, size)) = self.anchors.get(&anchor) else {
                    return Err(ImportError::new(line, "this alias is within what it stands for"));
                };
                let (node, size) = (Node { line, ..node.clone() }, *size);
                self.grow(size, line)?;
                self.add(node, line)
            }
            _ => Ok(()),
        }
    }

    fn begin(
        &mut self,
        value: Value,
        anchor: usize,
        tag: Option<&'static str>,
        line: usize,
    ) -> Result<(), ImportError> {
        if self.open.len() >= DEPTH_MAX {
            return Err(ImportError::new(
                line,
                format!("lists and maps are nested deeper than {DEPTH_MAX} levels"),
            ));
        }
        self.open.push(OpenCollection {
            node: Node { line, value },
            anchor,
            tag,
            key: None,
            keys: HashMap::new(),
        });
        Ok(())
    }

    /// Takes a finished value.
    fn close(&mut self, node: Node, anchor: usize) -> Result<(), ImportError> {
        let bytes = node.text().map_or(0, str::len);
        let line = node.line;
        self.grow(Size { nodes: 1, bytes }, line)?;
        if anchor > 0 {
            let size = size_of(&node);
            // The copy counts too: an anchor in an anchor is kept twice.
            self.grow(size, line)?;
            self.anchors.insert(anchor, (node.clone(), size));
        }
        self.add(node, line)
    }

    fn grow(&mut self, by: Size, line: usize) -> Result<(), ImportError> {
        self.total.nodes += by.nodes;
        self.total.bytes += by.bytes;
        if self.total.nodes > NODES_MAX || self.total.bytes > TEXT_BYTES_MAX {
            let what = "the file has too many values, counted with those that its aliases repeat";
            return Err(ImportError::new(line, what));
        }
        Ok(())
    }

    fn add(&mut self, node: Node, line: usize) -> Result<(), ImportError> {
        let Some(open) = self.open.last_mut() else {
            self.root = Some(node);
            return Ok(());
        };
        match (&mut open.node.value, open.key.take()) {
            (Value::List(items), _) => items.push(node),
            (Value::Map(entries), Some(entry)) => entries.push(Entry { node, ..entry }),
            (Value::Map(_), None) => {
                let key = match &node.value {
                    Value::Text(text) => text.clone(),
                    Value::Null => String::new(),
                    Value::List(_) | Value::Map(_) => {
                        return Err(ImportError::new(line, "a list or map can't be a key here"));
                    }
                };
                if let Some(first) = open.keys.insert(key.clone(), line).filter(|_| key != "<<") {
                    let shown: String = key.escape_debug().take(60).collect();
                    let what = format!("`{shown}` is there twice, first in line {first}; remove one");
                    return Err(ImportError::new(line, what));
                }
                open.key = Some(Entry { key, line, node: Node { line, value: Value::Null } });
            }
            (Value::Null | Value::Text(_), _) => {}
        }
        Ok(())
    }
}

/// Recognizes the tags by which a Compose file says how it is merged into another one.
fn merge_tag(tag: Option<&Tag>) -> Option<&'static str> {
    let suffix = tag?.suffix();
    [RESET, OVERRIDE].into_iter().find(|known| known.strip_prefix('!') == Some(suffix))
}

fn tagged(node: Node, tag: Option<&str>) -> Node {
    let (Some(tag), line) = (tag, node.line) else { return node };
    Node { line, value: Value::Map(vec![Entry { key: tag.to_owned(), line, node }]) }
}

/// Replaces each `<<` by the entries of its maps. Keys of the map itself win, and earlier maps win over later ones.
fn merge(entries: &mut Vec<Entry>) {
    let (merged, own): (Vec<Entry>, Vec<Entry>) =
        std::mem::take(entries).into_iter().partition(|entry| entry.key == "<<");
    *entries = own;
    let maps = merged.into_iter().flat_map(|entry| entry.node.into_items());
    let mut known: HashSet<String> = entries.iter().map(|entry| entry.key.clone()).collect();
    for map in maps {
        if let Value::Map(inherited) = map.value {
            entries.extend(inherited.into_iter().filter(|entry| known.insert(entry.key.clone())));
        }
    }
}

fn size_of(node: &Node) -> Size {
    let add = |all: Size, one: Size| Size { nodes: all.nodes + one.nodes, bytes: all.bytes + one.bytes };
    let own = Size { nodes: 1, bytes: node.text().map_or(0, str::len) };
    match &node.value {
        Value::List(items) => items.iter().map(size_of).fold(own, add),
        Value::Map(entries) => entries.iter().map(|entry| size_of(&entry.node)).fold(own, add),
        Value::Null | Value::Text(_) => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Result<String, ImportError> {
        fn shown(node: &Node) -> String {
            match &node.value {
                Value::Null => "~".to_owned(),
                Value::Text(text) => text.clone(),
                Value::List(items) => format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(" ")),
                Value::Map(entries) => {
                    let entry =
                        |entry: &Entry| format!("{}@{}={}", entry.key, entry.line, shown(&entry.node));
                    format!("{{{}}}", entries.iter().map(entry).collect::<Vec<_>>().join(" "))
                }
            }
        }
        read(text, &mut Notes::default()).map(|node| shown(&node))
    }

    #[test]
    fn anchors_and_merge_keys_are_resolved() {
        let text = "x: &x\n  a: 1\n  b: 2\ny:\n  <<: *x\n  b: 3\nz: [*x, \"null\", ~]\n";
        assert_eq!(of(text).unwrap(), "{x@1={a@2=1 b@3=2} y@4={b@6=3 a@2=1} z@7=[{a@2=1 b@3=2} null ~]}");
        assert_eq!(of("<<: [{a: 1}, {a: 2, b: 2}]").unwrap(), "{a@1=1 b@1=2}");
    }

    #[test]
    fn bad_input_names_its_line() {
        for (text, line, what) in [
            ("a:\n\tb: 1", 2, "tab"),
            ("a: 1\na: 2", 2, "twice, first in line 1"),
            ("a: *b", 1, "not valid YAML"),
            ("a: &a [*a]", 1, "within"),
            ("? [a]\n: 1", 1, "key"),
        ] {
            let error = of(text).unwrap_err();
            assert!(error.line == line && error.what.contains(what), "{text}: {error:?}");
        }
    }

    #[test]
    fn what_grows_without_end_is_refused() {
        let mut laughs = "a0: &a0 [lol, lol, lol, lol, lol, lol, lol, lol, lol]\n".to_owned();
        for n in 1..40 {
            let before = format!("*a{}", n - 1);
            laughs += &format!("a{n}: &a{n} [{}]\n", [before.as_str(); 9].join(", "));
        }
        assert!(of(&laughs).unwrap_err().what.contains("too many"));
        assert!(of(&"[".repeat(100_000)).is_err());
        assert!(of(&"- ".repeat(100_000)).is_err());
    }
}
