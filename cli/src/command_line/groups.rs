//! The commands, grouped by task.

use clap::Command;

/// The overview describes the first group, and only names the commands of the others.
const GROUPS: &[(&str, &str)] = &[
    ("Everyday commands", "launch deploy status logs open exec env secrets scale rollback dashboard"),
    ("Get started", "dev login init import convert doctor"),
    ("Apps", "apps services instances revisions plan release restart delete"),
    ("Jobs and data", "run jobs add connect db forward volumes backups"),
    ("Traffic", "domains certs dns routes cache addresses protection policy"),
    ("Observe", "events history top explain graph endpoints usage alerts"),
    ("Access", "whoami logout context invite members orgs tokens audit"),
    ("Automation", "ci remote source mcp schema completions"),
    ("Servers", "setup join nodes regions sites drain rebalance upgrade uninstall"),
    ("Platform", "platform node control ca gossip held anycast"),
    ("About", "help version"),
];

/// Returns each heading with the commands that this build has.
pub(super) fn of(root: &Command) -> impl Iterator<Item = (&'static str, Vec<&Command>)> {
    GROUPS.iter().map(|(heading, names)| {
        let commands = names.split(' ').filter_map(|name| root.find_subcommand(name));
        (*heading, commands.filter(|command| !command.is_hide_set()).collect())
    })
}

/// The overview, in clap's template language.
pub(super) fn help_template(root: &Command) -> String {
    let mut groups = of(root);
    let mut text = groups.next().map(described).unwrap_or_default() + "\nMore commands:\n";
    for (heading, commands) in groups {
        let names: Vec<&str> = commands.into_iter().map(Command::get_name).collect();
        text += &format!("  {heading:<14} {}\n", names.join(" "));
    }
    format!("{{about}}\n\nUsage: {{usage}}\n\n{text}\nOptions:\n{{options}}{{after-help}}")
}

/// All commands with their descriptions.
pub(crate) fn catalog(root: &Command) -> String {
    of(root).map(described).collect::<Vec<_>>().join("\n")
}

fn described((heading, commands): (&str, Vec<&Command>)) -> String {
    let line = |command: &Command| {
        format!("  {:<14} {}\n", command.get_name(), command.get_about().unwrap_or_default())
    };
    format!("{heading}:\n{}", commands.into_iter().map(line).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let root = crate::command_line::definition();
        let grouped: Vec<&str> =
            of(&root).flat_map(|(_, commands)| commands).map(Command::get_name).collect();
        for name in root.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name) {
            assert_eq!(grouped.iter().filter(|other| **other == name).count(), 1, "`{name}` in GROUPS");
        }
    }
}
