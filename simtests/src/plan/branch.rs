//! A branch of a run: the same run up to a given time, with one more fault there.

use std::fmt;
use std::str::FromStr;

use super::space::Feature;
use crate::base::HostId;

/// One more fault at an exact time. Its text is `MICROSECONDS:NODE:FAULT`, such as `7300250:n2:crash`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Branch {
    pub(crate) at: u64,
    pub(crate) host: HostId,
    /// An index into `FAULTS`.
    fault: usize,
}

const FAULTS: [(&str, Feature); 6] = [
    ("crash", Feature::Crash),
    ("power-off", Feature::PowerOff),
    ("isolate", Feature::Isolate),
    ("disconnect", Feature::Disconnect),
    ("stall", Feature::Stall),
    ("leave", Feature::Leave),
];

impl Branch {
    pub(super) fn feature(self) -> Feature {
        FAULTS[self.fault].1
    }
}

impl fmt::Display for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:n{}:{}", self.at, self.host + 1, FAULTS[self.fault].0)
    }
}

impl FromStr for Branch {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let (at, rest) = text.split_once(":n")?;
            let (host, fault) = rest.split_once(':')?;
            let fault = FAULTS.iter().position(|(name, _)| *name == fault)?;
            Some(Branch { at: at.parse().ok()?, host: host.parse::<HostId>().ok()?.checked_sub(1)?, fault })
        };

        read().ok_or_else(|| {
            let faults = FAULTS.map(|(name, _)| name).join(", ");
            format!(
                "`{text}` is no branch: write MICROSECONDS:NODE:FAULT, such as 7300250:n2:crash, with one of {faults}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn branches_are_read_as_they_are_written() {
        for branch in (0..FAULTS.len()).map(|fault| Branch { at: 7, host: 2, fault }) {
            assert_eq!(branch.to_string().parse(), Ok(branch));
        }
        for wrong in ["", "7:n0:crash", "7:n1:melt", "x:n1:crash", "7:1:crash"] {
            assert!(wrong.parse::<Branch>().unwrap_err().contains("MICROSECONDS:NODE:FAULT"), "{wrong}");
        }
    }
}
