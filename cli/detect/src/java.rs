//! Java: the executable jar that Maven or Gradle builds, or the distribution of Gradle's plugin `application`.

use crate::folder::Folder;
use crate::program::{Database, Program};
use crate::version::Releases;
use atoll_model::runtime::Runtime;

/// Tomcat takes forwarding headers only from private addresses, unless this pattern names those of the edges' requests.
const TRUSTED_PROXIES: &str = "-Dserver.tomcat.remoteip.internal-proxies=198[.]18[.]0[.]3|127[.]0[.]0[.]1";

const RELEASES: Releases = Releases::of(Runtime::JAVA);
/// Gradle builds with exactly the JDK that follows this.
const TOOLCHAIN: &str = "JavaLanguageVersion.of(";
/// What stands before the version in the files of Heroku, Maven and Gradle.
const VERSION_SIGNS: &[&str] = &[
    "java.runtime.version=",
    "<java.version>",
    "<maven.compiler.release>",
    TOOLCHAIN,
    "JavaVersion.VERSION_",
];
const DRIVERS: &[(Database, &[&str])] = &[
    (Database::Postgres, &["org.postgresql"]),
    (Database::Mysql, &["mysql-connector"]),
    (Database::Redis, &["data-redis", "jedis"]),
];

pub(crate) fn detect(folder: &Folder<'_>) -> Option<Program> {
    let file = folder.first(&["pom.xml", "build.gradle.kts", "build.gradle"])?;
    let text = folder.read("system.properties").unwrap_or_default() + &folder.read(file)?;
    let (tool, wrapper, arguments, output) = match file {
        "pom.xml" => ("mvn", "mvnw", "--batch-mode -DskipTests package", "target"),
        _ => ("gradle", "gradlew", "--no-daemon assemble", "build/libs"),
    };
    // Maven's images set this variable to a folder, which its wrapper would take for a goal.
    let unset = if tool == "mvn" { "MAVEN_CONFIG= " } else { "" };
    let command = if folder.has(wrapper) { format!("{unset}sh ./{wrapper}") } else { tool.to_owned() };
    let is_spring = text.contains("org.springframework.boot");
    let port: &[&str] = if is_spring {
        &["-Dserver.port=$PORT", "-Dserver.forward-headers-strategy=native", TRUSTED_PROXIES]
    } else {
        &[]
    };
    let program = Program::new(if is_spring { "Spring Boot" } else { "Java" });
    let program = if tool == "gradle" && !is_spring && is_application(&text) {
        // Its jar has neither a main class nor the dependencies.
        program
            .run(&["./.dist/bin/start"])
            .build_step(&format!("{command} --no-daemon installDist"))
            .build_step("mv build/install/* .dist")
            .build_step("cp \"$(ls -d .dist/bin/* | grep -v '\\.bat$' | head -n 1)\" .dist/bin/start")
    } else {
        program
            .run(&[&["java"], port, &["-jar", "app.jar"]].concat())
            .build_step(&format!("{command} {arguments}"))
            // The largest jar is the one with the dependencies.
            .build_step(&format!("cp \"$(ls -S {output}/*.jar | head -n 1)\" app.jar"))
    };
    let mut program = program.drivers(DRIVERS, |name| text.contains(name));
    if !is_spring && program.databases.iter().any(|database| *database != Database::Redis) {
        program = program.note("next: DATABASE_URL is no JDBC URL: set the app's data source in `env`");
    }
    let named = VERSION_SIGNS.iter().find_map(|sign| Some((*sign, text.split_once(sign)?.1)));
    let named = named.map(|(sign, rest)| {
        let rest = rest.trim_start_matches("1.").trim_start_matches("1_");
        let operator = if sign == TOOLCHAIN { "" } else { ">=" };
        format!("{operator}{}", rest.split(|char: char| !char.is_ascii_digit()).next().unwrap_or_default())
    });
    let version = RELEASES.named([named]);
    let image = match tool {
        "mvn" => format!("maven:3-eclipse-temurin-{}", version.tag),
        _ => format!("gradle:jdk{}", version.tag),
    };
    Some(program.runtime("java", &version.required, image))
}

/// Whether a Gradle build has the plugin `application`, in any way of writing it.
fn is_application(build: &str) -> bool {
    ["'application'", "\"application\"", "application {"].iter().any(|sign| build.contains(sign))
}

#[cfg(test)]
mod tests {
    use crate::tests::check;

    #[test]
    fn cases() {
        check(&[
            (
                &[("pom.xml", "org.springframework.boot <java.version>17</java.version>"), ("mvnw", "")],
                &["-Dserver.port=$PORT", "MAVEN_CONFIG= sh ./mvnw --batch-mode", "java = \">=17\""],
            ),
            (
                &[("build.gradle", "JavaVersion.VERSION_1_8 org.postgresql")],
                &["gradle --no-daemon", "\">=8\"", "Postgres"],
            ),
            (
                &[("build.gradle", "plugins { id 'application' }")],
                &["installDist", "[\"./.dist/bin/start\"]"],
            ),
            (&[("build.gradle", "JavaLanguageVersion.of(17)")], &["java = \"17\""]),
            (&[("build.gradle.kts", "application {\norg.springframework.boot")], &["assemble", "app.jar"]),
        ]);
    }
}
