//! Infers from old pinned packages what else a project needs. Its authors had the Python and the packages of that time.

/// The first release of a package that supports Python 3.9, 3.10, 3.11 and 3.12: by its wheels on PyPI, or for Django and
/// Flask by their release notes.
const FIRST_RELEASES: &[(&str, [&[u32]; 4])] = &[
    ("django", [&[2, 2], &[3, 2], &[3, 2], &[4, 2]]),
    ("flask", [&[1], &[2], &[2], &[2]]),
    ("psycopg2-binary", [&[2, 8, 6], &[2, 9, 1], &[2, 9, 5], &[2, 9, 9]]),
    ("pillow", [&[8], &[8, 3, 2], &[9, 2], &[10]]),
    ("numpy", [&[1, 19, 3], &[1, 21, 2], &[1, 23, 2], &[1, 26]]),
    ("pandas", [&[1, 1, 3], &[1, 3, 3], &[1, 5], &[2, 1, 1]]),
    ("greenlet", [&[0, 4, 17], &[1, 1], &[1, 1, 3], &[3]]),
    ("cffi", [&[1, 14, 3], &[1, 15], &[1, 15, 1], &[1, 16]]),
    ("pyyaml", [&[5, 4], &[6], &[6], &[6, 0, 1]]),
    ("uvloop", [&[0, 15], &[0, 16], &[0, 17], &[0, 18]]),
    ("httptools", [&[0, 1, 2], &[0, 3], &[0, 5], &[0, 6, 1]]),
    ("asyncpg", [&[0, 22], &[0, 24], &[0, 27], &[0, 29]]),
    ("lxml", [&[4, 5, 2], &[4, 6, 3], &[4, 9, 1], &[4, 9, 3]]),
];
/// The version before the first of [`FIRST_RELEASES`].
const OLDEST_MINOR: usize = 8;
/// A package below a release, a dependency whose later releases it does not exclude and fails with, and the bound.
const BOUNDS: &[(&str, &[u32], &str, &str)] = &[
    // It imports pkg_resources.
    ("gunicorn", &[21], "setuptools", "setuptools<81"),
    ("flask", &[2, 3], "werkzeug", "werkzeug<2.3"),
    ("flask", &[2], "jinja2", "jinja2<3.1"),
    ("flask", &[2], "itsdangerous", "itsdangerous<2.1"),
    ("flask", &[2], "markupsafe", "markupsafe<2.1"),
];

/// The exact versions among a project's requirements.
#[derive(Debug)]
pub(super) struct Pins(pub(super) Vec<(String, Vec<u32>)>);

impl Pins {
    fn is_below(&self, name: &str, release: &[u32]) -> bool {
        self.0.iter().any(|(pinned, version)| pinned == name && version[..] < *release)
    }

    /// The newest Python that all of them support, and a package that limits it. `None` if none does.
    pub(super) fn python(&self) -> Option<(String, &'static str)> {
        let limits = FIRST_RELEASES.iter().filter_map(|(name, releases)| {
            Some((OLDEST_MINOR + releases.iter().position(|first| self.is_below(name, first))?, *name))
        });
        limits.min().map(|(minor, name)| (format!("3.{minor}"), name))
    }

    /// The requirements to add, each with its package's name.
    pub(super) fn bounds(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let needed = BOUNDS.iter().filter(|(name, release, ..)| self.is_below(name, release));
        needed.map(|(.., dependency, requirement)| (*dependency, *requirement))
    }
}
