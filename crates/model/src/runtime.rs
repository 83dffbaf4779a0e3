//! The runtimes that a build can require, and ranges of their versions.

use std::cmp::Ordering;
use std::str::FromStr;

/// The toolchain of a language.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Runtime {
    /// Its key in a manifest.
    pub name: &'static str,
    /// The program that must be in `PATH`.
    pub program: &'static str,
    /// The argument with which the program prints its version.
    pub version_argument: &'static str,
    /// Debian's packages with it.
    pub packages: &'static str,
    /// The release to use where a repository allows it. It has as many numbers as name a release: `22`, `3.12`.
    pub default_release: &'static [u32],
}

impl Runtime {
    /// The runtime with the key `python`.
    pub const PYTHON: Self = Self::new("python", "python3", "--version", "python3-venv", &[3, 12]);
    /// The runtime with the key `node`.
    pub const NODE: Self = Self::new("node", "node", "--version", "nodejs npm", &[22]);
    /// The runtime with the key `go`.
    pub const GO: Self = Self::new("go", "go", "version", "golang", &[1, 25]);
    /// The runtime with the key `rust`.
    pub const RUST: Self = Self::new("rust", "cargo", "--version", "cargo", &[1, 95]);
    /// The runtime with the key `ruby`.
    pub const RUBY: Self = Self::new("ruby", "ruby", "--version", "ruby-full ruby-bundler", &[3, 4]);
    /// The runtime with the key `php`.
    pub const PHP: Self = Self::new("php", "php", "--version", "php-cli php-fpm nginx composer", &[8, 4]);
    /// The runtime with the key `java`.
    pub const JAVA: Self = Self::new("java", "java", "-version", "default-jdk-headless", &[21]);
    /// All runtimes.
    pub const ALL: [Self; 7] =
        [Self::PYTHON, Self::NODE, Self::GO, Self::RUST, Self::RUBY, Self::PHP, Self::JAVA];

    const fn new(
        name: &'static str,
        program: &'static str,
        version_argument: &'static str,
        packages: &'static str,
        default_release: &'static [u32],
    ) -> Self {
        Self { name, program, version_argument, packages, default_release }
    }

    /// Chooses the newest patch of the default release. If the range excludes that, it takes the next release above, which
    /// the app's author has most likely tried, or else the newest below.
    #[must_use]
    pub fn choose<'v>(&self, range: &VersionRange, available: &'v [Vec<u32>]) -> Option<&'v [u32]> {
        let release = |version: &'v [u32]| &version[..version.len().min(self.default_release.len())];
        let accepted = || available.iter().map(Vec::as_slice).filter(|version| range.contains(version));
        let nearest = accepted().map(release).filter(|release| *release >= self.default_release).min();
        accepted().filter(|version| nearest.is_none_or(|nearest| release(version) == nearest)).max()
    }

    /// The runtime with this key.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|runtime| runtime.name == name)
    }

    /// Finds the version in what the program has printed.
    #[must_use]
    pub fn version_in(&self, output: &str) -> Option<Vec<u32>> {
        let is_java = self.name == "java";
        let line = output.lines().find(|line| !is_java || line.contains("version \""))?;
        let rest = line.trim_start_matches(|char: char| !char.is_ascii_digit());
        let text = rest.split(|char: char| !char.is_ascii_digit() && char != '.').next()?;
        let numbers: Vec<u32> = text.split('.').map_while(|part| part.parse().ok()).collect();
        // Java 8 calls itself 1.8.
        let skipped = usize::from(is_java && numbers.first() == Some(&1));
        Some(numbers[skipped..].to_vec()).filter(|numbers| !numbers.is_empty())
    }
}

/// Writes a version's numbers with dots.
#[must_use]
pub fn dotted(numbers: &[u32]) -> String {
    numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(".")
}

/// A set of versions, as npm, pip and Bundler write it: `3.12`, `>=3.10, <4`, `^20 || ^22`, `~> 3.2`, `*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionRange(Vec<Vec<Comparison>>);

/// A text that is no [`VersionRange`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a version such as \"3.12\", a range such as \">=3.10\" or \"^20\", or \"*\"")]
pub struct VersionRangeError;

/// Compares only as many numbers as it names.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Comparison {
    numbers: Vec<u32>,
    accepted: &'static [Ordering],
    /// How many leading numbers must be equal.
    fixed: usize,
}

impl VersionRange {
    /// Whether the version is in the range.
    #[must_use]
    pub fn contains(&self, version: &[u32]) -> bool {
        let holds = |comparison: &Comparison| {
            let own: Vec<u32> =
                version.iter().copied().chain([0; 4]).take(comparison.numbers.len()).collect();
            comparison.accepted.contains(&own.cmp(&comparison.numbers))
                && own.iter().zip(&comparison.numbers).take(comparison.fixed).all(|(a, b)| a == b)
        };
        self.0.iter().any(|all| all.iter().all(holds))
    }
}

impl FromStr for VersionRange {
    type Err = VersionRangeError;

    fn from_str(text: &str) -> Result<Self, VersionRangeError> {
        let alternative = |text: &str| match text.split_once(" - ") {
            Some((from, to)) => comparisons(&format!(">={from} <={to}")),
            None => comparisons(text),
        };
        text.split("||").map(alternative).collect::<Option<_>>().map(Self).ok_or(VersionRangeError)
    }
}

fn comparisons(text: &str) -> Option<Vec<Comparison>> {
    let (mut all, mut rest) = (Vec::new(), text.trim());
    while !rest.is_empty() {
        let (operator, after) = rest.split_at(rest.find(|char| !"<>=!^~".contains(char))?);
        let after = after.trim_start();
        let (version, after) = after.split_once([' ', ',']).unwrap_or((after, ""));
        all.push(comparison(operator, version.trim_start_matches('v'))?);
        rest = after.trim_start_matches([' ', ',']);
    }
    Some(all).filter(|all| !all.is_empty())
}

fn comparison(operator: &str, version: &str) -> Option<Comparison> {
    use Ordering::{Equal, Greater, Less};
    let parts = version.split('.').take_while(|part| !matches!(*part, "*" | "x" | "X"));
    let numbers: Vec<u32> = parts.map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let (accepted, fixed): (&[Ordering], usize) = match operator {
        "" | "=" | "==" => (&[Equal], 0),
        "!=" => (&[Less, Greater], 0),
        "<" => (&[Less], 0),
        "<=" => (&[Less, Equal], 0),
        ">" => (&[Greater], 0),
        ">=" => (&[Greater, Equal], 0),
        "^" => (&[Greater, Equal], 1),
        "~" => (&[Greater, Equal], 2),
        "~=" | "~>" => (&[Greater, Equal], numbers.len().saturating_sub(1).max(1)),
        _ => return None,
    };
    (numbers.len() <= 4).then_some(Comparison { numbers, accepted, fixed })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn the_release_nearest_to_the_default_is_chosen() {
        let available =
            [[3, 9, 20], [3, 11, 9], [3, 12, 2], [3, 12, 10], [3, 13, 1], [3, 14, 0]].map(Vec::from);
        for (range, expected) in [
            ("*", Some("3.12.10")),
            (">=3.8", Some("3.12.10")),
            (">=3.13", Some("3.13.1")),
            ("<3.12", Some("3.11.9")),
            ("3.12.2", Some("3.12.2")),
            ("3.10", None),
        ] {
            let chosen = Runtime::PYTHON.choose(&range.parse().unwrap(), &available).map(dotted);
            assert_eq!(chosen.as_deref(), expected, "{range}");
        }
    }

    #[test]
    fn ranges_are_read_as_package_managers_write_them() {
        let contains = |range: &str| range.parse::<VersionRange>().unwrap().contains(&[3, 11, 2]);
        for range in [
            "*",
            "3",
            "3.11",
            "v3.11.x",
            ">=3.10, <4",
            ">= 3.9 <3.12",
            "^3.9",
            "^2 || ~3.11.1",
            "~=3.9",
            "2 - 3",
        ] {
            assert!(contains(range), "{range}");
        }
        for range in ["3.1", "3.11.7", ">=3.12", "<3.11", "^2", "~3.10", "~> 3.10.0", "!=3.11.*", ">3"] {
            assert!(!contains(range), "{range}");
        }
        for text in ["", "latest", ">=", "3..1", "=>3", "3 ||"] {
            assert_eq!(text.parse::<VersionRange>(), Err(VersionRangeError), "{text}");
        }
    }

    #[test]
    fn each_program_prints_its_version_in_its_own_way() {
        for (name, output, version) in [
            ("python", "Python 3.13.0rc1\n", &[3, 13, 0][..]),
            ("node", "v20.20.2\n", &[20, 20, 2]),
            ("go", "go version go1.22.1 linux/amd64\n", &[1, 22, 1]),
            ("ruby", "ruby 3.1.2p20 (2022-04-12)\n", &[3, 1, 2]),
            ("java", "Picked up JAVA_TOOL_OPTIONS: -Xmx1g\nopenjdk version \"17.0.15\" 2025\n", &[17, 0, 15]),
            ("java", "java version \"1.8.0_292\"\n", &[8, 0]),
        ] {
            assert_eq!(Runtime::named(name).unwrap().version_in(output).as_deref(), Some(version));
        }
        assert_eq!(Runtime::ALL[0].version_in("not found"), None);
    }
}
