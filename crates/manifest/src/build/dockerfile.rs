//! Writes a build's commands as a Dockerfile.

use super::{APP_FOLDER, Build};

/// Where pip, uv, Poetry, Yarn and Go keep downloads, and where npm does.
const CACHES: [&str; 2] = ["/root/.cache", "/root/.npm"];

impl Build {
    /// The Dockerfile that runs the build's commands in its base image. `None` without [`Self::image`].
    ///
    /// It has no `CMD`: the service's `run` is the command.
    #[must_use]
    pub fn dockerfile(&self) -> Option<String> {
        let mut lines = vec![format!("FROM {}", self.image.as_ref()?), format!("WORKDIR {APP_FOLDER}")];
        lines.extend(self.args.keys().map(|name| format!("ARG {name}")));
        if !self.path.is_empty() {
            let folders: Vec<String> =
                self.path.iter().map(|folder| format!("{APP_FOLDER}/{folder}")).collect();
            lines.push(format!("ENV PATH=\"{}:$PATH\"", folders.join(":")));
        }
        let install = self.install.iter().map(|script| self.run_instruction(script));
        if self.install_files.is_empty() {
            lines.push("COPY . .".to_owned());
            lines.extend(install);
        } else {
            lines.extend(self.install_files.iter().map(|path| format!("COPY [\"{path}\", \"./{path}\"]")));
            lines.extend(install);
            lines.push("COPY . .".to_owned());
        }
        lines.extend(self.command.iter().map(|script| self.run_instruction(script)));
        Some(lines.join("\n") + "\n")
    }

    /// The last stage for a static site, which has only the site's folder.
    #[must_use]
    pub fn site_stage(folder: &str) -> String {
        format!("FROM scratch\nCOPY --from=0 [\"{APP_FOLDER}/{folder}\", \"/{folder}\"]\n")
    }

    fn run_instruction(&self, script: &str) -> String {
        let caches = CACHES.iter().map(|folder| format!("--mount=type=cache,target={folder}"));
        let secrets = self.secrets.keys().map(|name| format!("--mount=type=secret,id={name}"));
        let mounts: Vec<String> = caches.chain(secrets).collect();
        let exports: String = self
            .secrets
            .keys()
            .map(|name| format!("export {name}=\"$(cat /run/secrets/{name})\"; "))
            .collect();
        format!("RUN {} \\\n    [\"sh\", \"-ec\", {}]", mounts.join(" "), json_string(&(exports + script)))
    }
}

fn json_string(text: &str) -> String {
    let escaped = |char: char| match char {
        '"' | '\\' => format!("\\{char}"),
        '\n' => "\\n".to_owned(),
        _ if char.is_control() => format!("\\u{:04x}", u32::from(char)),
        _ => char.to_string(),
    };
    format!("\"{}\"", text.chars().map(escaped).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_are_installed_before_the_source_is_copied() {
        let mut build = Build {
            install: Some("npm ci".to_owned()),
            install_files: vec!["package.json".to_owned()],
            command: Some("echo \"a\"\nnpm run build".to_owned()),
            path: vec!["node_modules/.bin".to_owned()],
            args: [("MODE".to_owned(), "fast".to_owned())].into(),
            ..Build::default()
        };
        assert_eq!(build.dockerfile(), None);
        build.image = Some("node:22".to_owned());
        let expected = r#"FROM node:22
WORKDIR /app
ARG MODE
ENV PATH="/app/node_modules/.bin:$PATH"
COPY ["package.json", "./package.json"]
RUN --mount=type=cache,target=/root/.cache --mount=type=cache,target=/root/.npm \
    ["sh", "-ec", "npm ci"]
COPY . .
RUN --mount=type=cache,target=/root/.cache --mount=type=cache,target=/root/.npm \
    ["sh", "-ec", "echo \"a\"\nnpm run build"]
"#;
        assert_eq!(build.dockerfile().as_deref(), Some(expected));
    }
}
