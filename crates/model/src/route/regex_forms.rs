//! Derives other forms from a path's regular expression: a wider one, and texts that it matches.

use regex_syntax::hir::{Class, ClassBytes, ClassBytesRange, Hir, HirKind, Repetition};

/// Maximum samples of an expression.
const SAMPLES_MAX: usize = 32;

/// Lets classes such as `\w`, `.` and `[^/]` take a character beyond ASCII as one.
pub(super) fn widened(syntax: Hir) -> Hir {
    let bytes = |first, last| Hir::class(Class::Bytes(ClassBytes::new([ClassBytesRange::new(first, last)])));
    match syntax.into_kind() {
        HirKind::Class(Class::Bytes(class)) if b"az_".iter().all(|byte| has(&class, *byte)) => {
            let rest = Repetition { min: 1, max: None, greedy: true, sub: Box::new(bytes(0x80, 0xbf)) };
            let character = Hir::concat(vec![bytes(0xc2, 0xf4), Hir::repetition(rest)]);
            Hir::alternation(vec![Hir::class(Class::Bytes(class)), character])
        }
        HirKind::Class(class) => Hir::class(class),
        HirKind::Empty => Hir::empty(),
        HirKind::Literal(literal) => Hir::literal(literal.0),
        HirKind::Look(look) => Hir::look(look),
        HirKind::Capture(group) => widened(*group.sub),
        HirKind::Repetition(Repetition { min, max, greedy, sub }) => {
            Hir::repetition(Repetition { min, max, greedy, sub: Box::new(widened(*sub)) })
        }
        HirKind::Concat(parts) => Hir::concat(parts.into_iter().map(widened).collect()),
        HirKind::Alternation(parts) => Hir::alternation(parts.into_iter().map(widened).collect()),
    }
}

fn has(class: &ClassBytes, byte: u8) -> bool {
    class.iter().any(|range| (range.start()..=range.end()).contains(&byte))
}

/// Texts that match, unless an assertion such as `\b` excludes them.
pub(super) fn samples(syntax: &Hir) -> Vec<String> {
    let mut all = match syntax.kind() {
        HirKind::Empty | HirKind::Look(_) => vec![String::new()],
        HirKind::Literal(literal) => vec![String::from_utf8_lossy(&literal.0).into_owned()],
        HirKind::Class(Class::Bytes(class)) => {
            let mut preferred = b"x1".iter().copied().chain(b'!'..=b'~');
            preferred.find(|byte| has(class, *byte)).map(|byte| char::from(byte).into()).into_iter().collect()
        }
        HirKind::Class(Class::Unicode(class)) => class.iter().map(|range| range.start().into()).collect(),
        HirKind::Capture(group) => samples(&group.sub),
        HirKind::Repetition(Repetition { min, sub, .. }) => {
            let repeated = samples(sub).into_iter().map(|text| text.repeat((*min).max(1) as usize));
            repeated.chain((*min == 0).then(String::new)).collect()
        }
        HirKind::Alternation(parts) => parts.iter().flat_map(samples).collect(),
        HirKind::Concat(parts) => parts.iter().map(samples).fold(vec![String::new()], |starts, ends| {
            let joined = ends.iter().flat_map(|end| starts.iter().map(move |start| format!("{start}{end}")));
            joined.take(SAMPLES_MAX).collect()
        }),
    };
    all.truncate(SAMPLES_MAX);
    all
}
