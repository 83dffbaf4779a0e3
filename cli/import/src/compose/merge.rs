//! Merges a file into the one that it overrides, and a service into the one that it extends.

use crate::tree::{Entry, Node, OVERRIDE, RESET, Value};

/// Lists that replace the earlier ones. Other lists are appended to them.
const REPLACED: &[&str] = &["command", "entrypoint", "test"];
/// Keys of a service or its `build` that have a list of names or a map.
const MAPS: &[&str] = &["environment", "args", "depends_on", "networks"];
/// Keys that have a list or its only item.
const LISTS: &[&str] = &["env_file", "tmpfs"];

/// Gives the keys of each service that have several forms one of them, so that they can be merged.
pub(super) fn normalize(root: &mut Node) {
    for services in root.entries_mut().iter_mut().filter(|entry| entry.key == "services") {
        services.node.entries_mut().iter_mut().for_each(|service| normalize_keys(&mut service.node));
    }
}

fn normalize_keys(table: &mut Node) {
    table.entries_mut().iter_mut().for_each(|entry| normalize_value(&entry.key, &mut entry.node));
}

fn normalize_value(key: &str, node: &mut Node) {
    if let [tagged] = node.entries_mut()
        && tagged.key == OVERRIDE
    {
        return normalize_value(key, &mut tagged.node);
    }
    let line = node.line;
    match &mut node.value {
        Value::List(items) if MAPS.contains(&key) && items.iter().all(|item| item.text().is_some()) => {
            node.value = Value::Map(items.iter().map(assignment).collect());
        }
        Value::Text(_) if LISTS.contains(&key) => node.value = Value::List(vec![node.clone()]),
        Value::Text(_) if key == "build" => {
            node.value = Value::Map(vec![Entry { key: "context".to_owned(), line, node: node.clone() }]);
        }
        Value::Map(_) if key == "build" => normalize_keys(node),
        _ => {}
    }
}

/// `NAME=value`, or a name alone.
fn assignment(item: &Node) -> Entry {
    let text = item.text().unwrap_or_default();
    let (key, value) =
        text.split_once('=').map_or((text, Value::Null), |(key, value)| (key, Value::Text(value.into())));
    Entry { key: key.to_owned(), line: item.line, node: Node { line: item.line, value } }
}

pub(super) fn merge(base: Node, own: Node) -> Node {
    let is_tagged = own.get(OVERRIDE).is_some() || own.get(RESET).is_some();
    let value = match (base.value, own.value) {
        (_, own) if is_tagged => own,
        (Value::Map(mut entries), Value::Map(own)) => {
            for entry in own {
                match entries.iter_mut().find(|old| old.key == entry.key) {
                    Some(old)
                        if REPLACED.contains(&entry.key.as_str()) && entry.node.entries().is_empty() =>
                    {
                        *old = entry
                    }
                    Some(old) => {
                        let earlier = std::mem::replace(&mut old.node, Node { line: 0, value: Value::Null });
                        // A table stays where it began.
                        old.line = if earlier.entries().is_empty() { entry.line } else { old.line };
                        old.node = merge(earlier, entry.node);
                    }
                    None => entries.push(entry),
                }
            }
            Value::Map(entries)
        }
        (Value::List(mut items), Value::List(own)) => {
            items.extend(own);
            Value::List(items)
        }
        (base @ (Value::Map(_) | Value::List(_)), Value::Null) => base,
        (_, own) => own,
    };
    Node { line: own.line, value }
}

/// Removes what `!reset` marks, and the marks of `!override`.
pub(super) fn untag(node: &mut Node) {
    if let Some(inner) = node.remove(OVERRIDE) {
        *node = inner;
    }
    if let Value::Map(entries) = &mut node.value {
        entries.retain(|entry| entry.node.get(RESET).is_none());
        entries.iter_mut().for_each(|entry| untag(&mut entry.node));
    }
}
