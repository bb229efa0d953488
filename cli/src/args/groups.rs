//! Lists the commands in `--help` under headings. By itself, clap has headings only for flags.

use clap::Command;

/// Each heading, with the names of its commands.
pub(super) type Groups = &'static [(&'static str, &'static [&'static str])];

pub(super) const COMMANDS: Groups = &[
    ("Run nodes", &["node", "run", "demo"]),
    (
        "Work with children",
        &["start", "stop", "call", "subscribe", "ls", "get", "set-metadata", "export", "import", "durable"],
    ),
    (
        "Inspect a cluster",
        &["doctor", "top", "page", "ready", "members", "hubs", "explain", "events", "watch"],
    ),
    (
        "Steer placement",
        &[
            "plan",
            "migrate",
            "unpin",
            "drop-state",
            "drain",
            "undrain",
            "cordon",
            "uncordon",
            "pause",
            "resume",
            "set-weight",
            "set-labels",
        ],
    ),
    ("Change a cluster", &["settings", "leave-hub", "forget", "reset-cluster-size"]),
    ("Tools", &["certificate", "replay", "completions", "man"]),
];

pub(super) const DURABLE: Groups = &[
    ("One child", &["call", "query", "subscribe", "show", "rows", "fire", "delete"]),
    ("One kind", &["list", "search", "reindex", "keep-keys", "retire"]),
    ("Many children", &["call-each", "delete-each", "erase"]),
    ("Messages between children", &["messages", "redeliver", "drop-message"]),
    ("Messages from applications", &["inbox"]),
    ("Activities and asks", &["limit", "retry", "fail-request", "drop-request"]),
    ("The store", &["backup", "restore", "move", "maintenance", "export", "import", "adopt-store"]),
];

pub(super) fn grouped(command: Command, groups: Groups) -> Command {
    let mut template = "{about}\n\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in groups {
        let about = |name| {
            command
                .find_subcommand(name)
                .and_then(Command::get_about)
                .cloned()
                .unwrap_or_default()
        };

        // Let clap style and wrap the group, as the help of a command that has nothing else.
        let mut group = Command::new("group")
            .subcommands(names.iter().map(|name| Command::new(name).about(about(name))))
            .subcommand_help_heading(heading)
            .disable_help_flag(true)
            .disable_help_subcommand(true)
            .help_template("{all-args}");
        template += &format!("{}\n", group.render_help().ansi());
    }

    let style = *command.get_styles().get_header();
    command.help_template(format!("{template}{style}Options:{style:#}\n{{options}}{{after-help}}"))
}
