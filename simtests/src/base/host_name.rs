//! Serializes host indices as names: host 0 is `n1`.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::HostId;

/// The maximum number of hosts in a recorded run.
pub(crate) const MAX_HOSTS: usize = 64;

fn name(host: HostId) -> String {
    format!("n{}", host + 1)
}

pub(crate) fn number(name: &str) -> Result<HostId, String> {
    let number = name.strip_prefix('n').and_then(|digits| digits.parse::<usize>().ok());
    match number {
        Some(number @ 1..=MAX_HOSTS) => Ok(number - 1),
        _ => Err(format!("`{name}` is no host: they are called n1 to n{MAX_HOSTS}")),
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde wants it so")]
pub(crate) fn serialize<S: Serializer>(host: &HostId, serializer: S) -> Result<S::Ok, S::Error> {
    name(*host).serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<HostId, D::Error> {
    number(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

/// Serializes a list of hosts as names.
pub(crate) mod list {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::base::HostId;

    pub(crate) fn serialize<S: Serializer>(hosts: &[HostId], serializer: S) -> Result<S::Ok, S::Error> {
        hosts.iter().copied().map(super::name).collect::<Vec<_>>().serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<HostId>, D::Error> {
        let names = Vec::<String>::deserialize(deserializer)?;
        names
            .iter()
            .map(|name| super::number(name).map_err(serde::de::Error::custom))
            .collect()
    }
}
