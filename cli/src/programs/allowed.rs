//! The allow-list: the programs that a node may run, and the hubs that can run them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::str::FromStr;
use std::time::Duration;

use clap::ValueEnum;
use process_hub_core::config::Model;
use process_hub_typed::{Hub, HubConfig, Migration, Redundancy};
use serde::{Deserialize, Serialize};

use crate::args::duration;
use crate::input::Scalar;

/// The tables `[programs.NAME]` of a node's configuration.
pub(crate) type AllowList = BTreeMap<String, Allowed>;

/// The environment variables that every program inherits from the node, in addition to `LC_*`. Other variables are
/// withheld by default, because they may hold the node's secrets.
const INHERITED_VARIABLES: [&str; 8] = ["PATH", "HOME", "USER", "LOGNAME", "TMPDIR", "TZ", "LANG", "LANGUAGE"];
/// The variables that the node sets for a program.
pub(super) const NODE_SET_VARIABLES: [&str; 3] = ["PROCESS_HUB_ID", "PROCESS_HUB_TOKEN", "PROCESS_HUB_ARGS"];
/// How long before `stop_timeout` a program is killed, so that its processes are gone by then.
const KILL_MARGIN: Duration = Duration::from_millis(500);
/// The maximum length of a program's name, in bytes. The name must fit into the node label `program:NAME`.
const MAX_NAME_BYTES: usize = 120;

/// One entry of the allow-list.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Allowed {
    pub(super) command: Vec<String>,
    /// The working directory, if it is not the node's.
    pub(super) directory: Option<String>,
    #[serde(default)]
    pub(super) env: BTreeMap<String, Scalar>,
    /// Further variables that the program inherits from the node.
    #[serde(default)]
    pub(super) inherit: Vec<String>,
    #[serde(default)]
    pub(super) inherit_env: bool,
    #[serde(default)]
    pub(super) stop_signal: StopSignal,
    pub(crate) grace: Option<Grace>,
    #[serde(default)]
    pub(super) messages: Messages,
    /// Set for the program of `process-hub run`, which promises that it runs at most once at a time. It therefore
    /// starts only in a hub with leases.
    #[serde(skip)]
    pub(super) job: Option<RestartRule>,
}

/// A restart rule, under the name that service managers use and under that of a child's spec.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum RestartRule {
    #[value(alias = "permanent")]
    Always,
    #[value(alias = "transient")]
    OnFailure,
    #[value(alias = "temporary", alias = "no")]
    Never,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ValueEnum)]
#[serde(try_from = "String")]
#[value(rename_all = "UPPER")]
pub(crate) enum StopSignal {
    #[default]
    #[value(alias = "SIGTERM")]
    Term,
    #[value(alias = "SIGINT")]
    Int,
    #[value(alias = "SIGHUP")]
    Hup,
    #[value(alias = "SIGQUIT")]
    Quit,
    #[value(alias = "SIGUSR1")]
    Usr1,
    #[value(alias = "SIGUSR2")]
    Usr2,
    #[value(alias = "SIGKILL")]
    Kill,
}

impl TryFrom<String> for StopSignal {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::from_str(&text, true).map_err(|_| {
            let names: Vec<_> = Self::value_variants()
                .iter()
                .map(|it| format!("`{it:?}`").to_uppercase())
                .collect();
            format!("`{text}` is not a stop signal: expected one of {}", names.join(", "))
        })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Messages {
    /// Calls fail, and standard input is empty
    #[default]
    None,
    /// JSON lines on standard input and output
    Lines,
}

/// How long a program may take to stop.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "Scalar")]
pub(crate) struct Grace(pub(crate) Duration);

impl FromStr for Grace {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        duration::with_unit(text).map(Self)
    }
}

impl TryFrom<Scalar> for Grace {
    type Error = String;

    fn try_from(Scalar(text): Scalar) -> Result<Self, String> {
        text.parse()
    }
}

impl Allowed {
    /// Fails unless the entry is valid, and at least one of `hubs` can run it.
    pub(crate) fn check(&self, name: &str, hubs: &[HubConfig]) -> Result<(), String> {
        super::check_system(std::env::consts::OS)?;
        check_name(name)?;
        if self.command.first().is_none_or(String::is_empty) {
            return Err("the command is empty: name the program's file first, then its arguments".to_owned());
        }

        let values = self.env.values().map(|Scalar(value)| value);
        if self
            .command
            .iter()
            .chain(&self.directory)
            .chain(values)
            .any(|text| text.contains('\0'))
        {
            return Err("the command, the directory or a variable has a NUL character: remove it".to_owned());
        }

        for variable in self.env.keys().chain(&self.inherit) {
            if variable.is_empty() || variable.contains(['=', '\0']) {
                return Err(format!("`{variable}` is not a variable's name: use letters, digits and `_`"));
            }
            if NODE_SET_VARIABLES.contains(&variable.as_str()) {
                return Err(format!("the node sets {variable} itself: remove it"));
            }
        }

        if let Some(variable) = self.inherit.iter().find(|variable| std::env::var_os(variable).is_none()) {
            return Err(format!("the node has no variable {variable} to pass on: set it, or give its value"));
        }

        let misfits: Option<Vec<String>> = hubs.iter().map(|hub| self.check_hub(hub).err()).collect();
        misfits.map_or(Ok(()), |misfits| Err(misfits.join("; ")))
    }

    /// Fails if a node would not start the program in this hub.
    pub(super) fn check_hub(&self, hub: &HubConfig) -> Result<(), String> {
        self.check_shared_settings(hub)?;
        match self.grace {
            Some(Grace(grace)) if grace > longest_grace(hub) => Err(format!(
                "a grace of {grace:?} is too long for hub `{}`: give at most {:?}, or raise stop_timeout on all nodes, \
                 which delays every takeover",
                hub.id,
                longest_grace(hub)
            )),
            _ => Ok(()),
        }
    }

    /// Fails if the hub's strategies are unsafe for the program, for example because a new instance could start while
    /// the previous one still runs.
    pub(super) fn check_shared_settings(&self, hub: &HubConfig) -> Result<(), String> {
        check_strategies(hub, self.job.is_some())
    }

    /// The time that the program gets to stop in this hub. It is capped to fit the current `stop_timeout`, which an
    /// operator may have lowered since the allow-list entry was checked.
    pub(super) fn grace_in(&self, hub: &HubConfig) -> Duration {
        self.grace.map_or(Duration::MAX, |Grace(grace)| grace).min(longest_grace(hub))
    }

    /// Builds the program's environment from the node's environment (`node`) and this entry's `env`. The variables in
    /// [`NODE_SET_VARIABLES`] are added later.
    pub(super) fn environment(&self, node: impl Iterator<Item = (OsString, OsString)>) -> BTreeMap<OsString, OsString> {
        let inherited = node.filter(|(name, _)| self.inherits(&name.to_string_lossy()));
        inherited
            .chain(self.env.iter().map(|(name, Scalar(value))| (name.into(), value.into())))
            .collect()
    }

    fn inherits(&self, name: &str) -> bool {
        let is_usual = INHERITED_VARIABLES.contains(&name) || name.starts_with("LC_");
        is_usual || self.inherit.iter().any(|named| named == name) || (self.inherit_env && !is_node_only_variable(name))
    }

    /// The names of the node's variables that `inherit_env` would add.
    pub(super) fn withheld_variables(&self) -> Vec<String> {
        let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
        names
            .filter(|name| !(self.inherits(name) || self.env.contains_key(name) || is_node_only_variable(name)))
            .collect()
    }
}

/// [`Allowed::check_shared_settings`] for any program, or for that of `process-hub run` if `is_job`.
pub(super) fn check_strategies(hub: &HubConfig, is_job: bool) -> Result<(), String> {
    let HubConfig { id, migration, redundancy, partition, .. } = hub;
    if !matches!(migration, Migration::ColdSwap { .. }) {
        Err(format!("hub `{id}` would run a moving program twice, with migration `{migration}`: use cold"))
    } else if matches!(redundancy, Redundancy::Replication { model: Model::ActivePassive, .. }) {
        Err(format!("hub `{id}` has passive copies, and a program cannot stand by: use singularity"))
    } else if is_job && *redundancy != Redundancy::Singularity {
        Err(format!("hub `{id}` would run the program several times, with `{redundancy}`: use singularity"))
    } else if is_job && !partition.is_leased() {
        Err(format!("hub `{id}` would run the program twice in a partition, with `{partition}`: use majority:N"))
    } else {
        Ok(())
    }
}

/// Whether the variable is meant for the node alone, as are the store's URL and the socket for reports to systemd.
fn is_node_only_variable(variable: &str) -> bool {
    variable.starts_with("PROCESS_HUB_") || variable == "NOTIFY_SOCKET"
}

pub(super) fn check_name(name: &str) -> Result<(), String> {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    if is_plain && (1..=MAX_NAME_BYTES).contains(&name.len()) {
        return Ok(());
    }

    Err(format!(
        "`{name}` is not a program's name: use 1 to {MAX_NAME_BYTES} letters, digits, `-`, `_` and `.`"
    ))
}

fn longest_grace(hub: &HubConfig) -> Duration {
    hub.stop_timeout - KILL_MARGIN.min(hub.stop_timeout / 2)
}

/// The hub's configuration with the cluster-wide settings that are in effect, which may differ from the values
/// configured on this node.
pub(super) fn effective_config(hub: &Hub) -> HubConfig {
    let mut config = hub.config().clone();
    for (name, value) in &hub.operator().settings().effective {
        // This fails only for custom strategies, which the nodes of `process-hub` never use.
        let _ = config.set(name, value);
    }
    config
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    fn hub(settings: &str) -> HubConfig {
        let mut hub = HubConfig::new("h".parse().unwrap());
        for (name, value) in settings.split(' ').filter_map(|pair| pair.split_once('=')) {
            hub.set(name, value).unwrap();
        }
        hub
    }

    fn entry(more: &str) -> Result<Allowed, String> {
        let command = if more.starts_with("command") { "" } else { "command = ['w']\n" };
        toml::from_str(&format!("{command}{more}")).map_err(|error| error.to_string())
    }

    #[test]
    fn bad_entries_are_refused() {
        for (more, settings, words) in [
            ("command = []", "", "the command is empty"),
            ("command = 'w --fast'", "", "expected a sequence"),
            ("command = [\"w\\u0000\"]", "", "NUL"),
            ("shell = true", "", "unknown field `shell`"),
            ("env = { 'A=B' = 'c' }", "", "not a variable's name"),
            ("env = { PROCESS_HUB_ID = 'c' }", "", "sets PROCESS_HUB_ID itself"),
            ("inherit = ['NO_SUCH_VARIABLE']", "", "no variable NO_SUCH_VARIABLE"),
            ("stop_signal = 'STOP'", "", "expected one of `TERM`"),
            ("env = { VERSION = 1.10 }", "", "in quotes"),
            ("grace = 2", "", "write it as"),
            ("grace = 'long'", "", "not a duration"),
            ("grace = '5s'", "", "at most 4.5s"),
            ("", "migration=hot", "use cold"),
            ("", "migration=autonomous", "use cold"),
            ("", "redundancy=replication:2:active-passive", "cannot stand by"),
        ] {
            let problem = entry(more).and_then(|entry| entry.check("w", &[hub(settings)])).unwrap_err();
            assert!(problem.contains(words), "{more} {settings}: {problem}");
        }
    }

    #[test]
    fn one_fitting_hub_is_enough() {
        assert_eq!(entry("").unwrap().check("w", &[hub("migration=hot"), hub("")]), Ok(()));
    }

    #[test]
    fn grace_ends_before_the_stop_timeout() {
        for (more, timeout, ms) in [("", "5s", 4_500), ("", "400ms", 200), ("grace = '2s'", "5s", 2_000)] {
            let grace = entry(more).unwrap().grace_in(&hub(&format!("stop_timeout={timeout}")));
            assert_eq!(grace, Duration::from_millis(ms));
        }
        assert_eq!(entry("grace = '4s'").unwrap().grace_in(&hub("stop_timeout=2s")), Duration::from_millis(1_500));
    }

    #[test]
    fn only_harmless_and_named_variables_pass() {
        let node = ["PATH", "LC_ALL", "TZ", "URL", "PROCESS_HUB_STORE", "AWS_SECRET_ACCESS_KEY", "NOTIFY_SOCKET"];
        let entry = entry("env = { TZ = 'own' }\ninherit = ['URL']").unwrap();
        let passed = entry.environment(node.into_iter().map(|name| (name.into(), "node".into())));
        let expected = [("LC_ALL", "node"), ("PATH", "node"), ("TZ", "own"), ("URL", "node")];
        assert_eq!(passed, expected.into_iter().map(|(name, value)| (name.into(), value.into())).collect());
    }

    #[test]
    fn the_entry_of_the_guide_is_read() {
        let page = include_str!("../../../docs/children/programs.md");
        let text = page.split_once("```toml\n").unwrap().1.split_once("```").unwrap().0;
        let file: BTreeMap<String, AllowList> = toml::from_str(text).unwrap();
        assert_eq!(file["programs"]["billing"].messages, Messages::Lines);

        let unknown = entry("other = 1").unwrap_err();
        for field in unknown.split_once("expected one of").unwrap().1.split('`').skip(1).step_by(2) {
            assert!(text.contains(&format!("\n{field} = ")), "the guide lacks {field}");
        }
    }
}
