//! The parts of an image's reference.

/// An image at a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reference {
    /// As people write it: `docker.io`.
    registry: String,
    /// The repository's path at the registry.
    pub repository: String,
    /// The tag, or the digest as `sha256:…`.
    pub version: String,
}

impl Reference {
    /// Takes apart `registry/name:tag` and `registry/name@sha256:…`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let wrong = |what: &str| format!("`{text}` {what}");
        let (registry, rest) = text.split_once('/').ok_or_else(|| wrong("names no registry"))?;
        let (name, version) = match rest.split_once('@') {
            Some((name, digest)) => {
                let hex = digest.strip_prefix("sha256:").unwrap_or_default();
                if hex.len() != 64 || !hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')) {
                    return Err(wrong("has no digest: `@sha256:` and 64 hexadecimal digits"));
                }
                // The digest alone decides; a tag before it is for people.
                (name.split(':').next().unwrap_or(name), digest)
            }
            None => rest.split_once(':').unwrap_or((rest, "latest")),
        };
        let is_word = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-".contains(&b);
        let is_clean =
            |part: &str| part.bytes().all(is_word) && part.starts_with(|c: char| c.is_ascii_alphanumeric());
        if !name.split('/').all(is_clean) {
            return Err(wrong("has a name with other characters than a-z, 0-9, `.`, `_` and `-`"));
        }
        let is_tag = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
        let is_valid =
            rest.contains('@') || (1..=128).contains(&version.len()) && version.bytes().all(is_tag);
        if !is_valid {
            return Err(wrong("has a tag that no registry accepts"));
        }
        // Docker's own images have no user.
        let is_official = registry == "docker.io" && !name.contains('/');
        let repository = if is_official { format!("library/{name}") } else { name.to_owned() };
        Ok(Self { registry: registry.to_owned(), repository, version: version.to_owned() })
    }

    /// The same image at a mirror, if it is one of Docker Hub.
    pub(super) fn at_mirror(self, mirror: &str) -> Result<Self, String> {
        match self.to_string().strip_prefix("docker.io/") {
            Some(name) => Self::parse(&format!("{}/{name}", mirror.trim_end_matches('/')))
                .map_err(|why| format!("`control.docker_hub_mirror` is wrong: {why}")),
            None => Ok(self),
        }
    }

    /// The registry's host, with its port if it has one.
    pub(super) fn authority(&self) -> &str {
        if self.registry == "docker.io" { "registry-1.docker.io" } else { &self.registry }
    }

    pub(super) fn shown_registry(&self) -> &str {
        &self.registry
    }

    /// The reference of what the tag means now.
    pub(super) fn pinned(&self, digest: &str) -> String {
        format!("{}/{}@{digest}", self.registry, self.repository)
    }

    /// The digest, if the reference has one.
    pub(super) fn digest(&self) -> Option<&str> {
        self.version.contains(':').then_some(self.version.as_str())
    }
}

impl std::fmt::Display for Reference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let sep = if self.digest().is_some() { '@' } else { ':' };
        write!(f, "{}/{}{sep}{}", self.registry, self.repository, self.version)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn references_are_taken_apart() {
        let parts = |text: &str| {
            let found = Reference::parse(text).unwrap();
            (found.authority().to_owned(), found.repository, found.version)
        };
        let expected = |a: &str, b: &str, c: &str| (a.to_owned(), b.to_owned(), c.to_owned());
        assert_eq!(parts("docker.io/redis"), expected("registry-1.docker.io", "library/redis", "latest"));
        assert_eq!(parts("a.b:5000/c/d:v1"), expected("a.b:5000", "c/d", "v1"));
        let digest = format!("sha256:{}", "0".repeat(64));
        assert_eq!(parts(&format!("a.b/c:v1@{digest}")), expected("a.b", "c", &digest));
        let pinned = Reference::parse("docker.io/redis:7").unwrap().pinned(&digest);
        assert_eq!(pinned, format!("docker.io/library/redis@{digest}"));
        assert_eq!(Reference::parse(&pinned).unwrap().to_string(), pinned);
        let mirrored = |text| Reference::parse(text).unwrap().at_mirror("m.example/hub").unwrap().to_string();
        assert_eq!(
            [mirrored("docker.io/redis:7"), mirrored("a.b/c:1")],
            ["m.example/hub/library/redis:7", "a.b/c:1"]
        );
        for wrong in ["a.b/C", "a.b/../c", "a.b/c@sha256:0", "a.b/c:", "a.b/c:a/b", "a.b//c", "a.b/c:v:1"] {
            assert!(Reference::parse(wrong).is_err(), "{wrong}");
        }
    }
}
