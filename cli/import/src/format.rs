//! Which file is which.

/// A format that can be imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// `fly.toml` of Fly.io; also as JSON or YAML.
    Fly,
    /// `koyeb.yaml`: definitions of Koyeb's services.
    Koyeb,
    /// `compose.yaml` or `docker-compose.yml`.
    Compose,
    /// `Procfile` of Heroku and others.
    Procfile,
}

impl Format {
    /// Names by which these files are found in a folder, the clearest first.
    pub const FILES: &[&str] = &[
        "fly.toml",
        "koyeb.yaml",
        "koyeb.yml",
        ".koyeb.yaml",
        "Procfile",
        "compose.yaml",
        "compose.yml",
        "docker-compose.yaml",
        "docker-compose.yml",
    ];

    /// Recognizes a file by its name, then by its text.
    #[must_use]
    pub fn detect(file: &str, text: &str) -> Option<Self> {
        let name = file.rsplit('/').next().unwrap_or_default().to_lowercase();
        let of_text = |line: &str| match line.split([':', '=', '[', ' ']).next().unwrap_or_default() {
            "primary_region" | "kill_signal" => Some(Self::Fly),
            _ if ["[http_service]", "[[services]]", "[processes]"].contains(&line.trim_end()) => {
                Some(Self::Fly)
            }
            "web" | "worker" | "release" if !line.trim_end().ends_with(':') => Some(Self::Procfile),
            _ => None,
        };
        let yaml = || {
            let begins =
                |keys: &[&str]| text.lines().any(|line| keys.iter().any(|key| line.trim().starts_with(key)));
            if begins(&[
                "scalings:",
                "instance_type:",
                "instance_types:",
                "health_checks:",
                "git:",
                "service:",
            ]) {
                Some(Self::Koyeb)
            } else if begins(&["services:"]) {
                Some(Self::Compose)
            } else {
                None
            }
        };
        match name.as_str() {
            _ if name.starts_with("fly.") || name.ends_with(".toml") => Some(Self::Fly),
            _ if name.contains("koyeb") => Some(Self::Koyeb),
            _ if name.contains("compose") => Some(Self::Compose),
            _ if name.starts_with("procfile") => Some(Self::Procfile),
            _ => text.lines().find_map(of_text).or_else(yaml),
        }
    }

    /// Why a file without services can't be imported.
    pub(crate) const fn nothing(self) -> &'static str {
        match self {
            Self::Fly => "the file describes no process",
            Self::Koyeb => "the file describes no service: it needs `services`, each with a `name`",
            Self::Compose => {
                "the file has no service that Atoll could run: proxies and what starts only with a profile were \
                 left out; `COMPOSE_PROFILES` turns profiles on"
            }
            Self::Procfile => "the file has no process: a line such as `web: node server.js`",
        }
    }
}
