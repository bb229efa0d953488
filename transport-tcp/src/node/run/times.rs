//! The times of a stop, from the builder and from the environment.

use std::ffi::OsString;
use std::time::Duration;

use process_hub_core::__private::duration;
use process_hub_core::__private::leave::time_to_wait;

use crate::StartError;

const DELAY_VARIABLE: &str = "PROCESS_HUB_LEAVE_DELAY";
const TIMEOUT_VARIABLE: &str = "PROCESS_HUB_LEAVE_TIMEOUT";
const DEFAULT_GRACE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::node) struct StopTimes {
    pub(in crate::node) delay: Duration,
    pub(in crate::node) grace: Option<Duration>,
    /// Covers the grace and the leave.
    pub(in crate::node) timeout: Option<Duration>,
}

impl StopTimes {
    /// Applies the variables that `read` finds. They win, because the service manager that sets them also decides when
    /// to kill the process.
    pub(super) fn with_variables(self, read: impl Fn(&str) -> Option<OsString>) -> Result<Self, StartError> {
        let delay = parse(DELAY_VARIABLE, read(DELAY_VARIABLE))?;
        let timeout = parse(TIMEOUT_VARIABLE, read(TIMEOUT_VARIABLE))?;
        Ok(Self {
            delay: delay.unwrap_or(self.delay),
            grace: self.grace,
            timeout: timeout.or(self.timeout),
        })
    }

    /// The service's grace. By default only a service that `awaits_stop` gets one, since no other would return.
    pub(super) fn for_service(self, awaits_stop: bool) -> Duration {
        let default = if awaits_stop { DEFAULT_GRACE } else { Duration::ZERO };
        let grace = self.grace.unwrap_or(default);

        // A service that never returns must not take the children's time.
        self.timeout.map_or(grace, |timeout| grace.min(time_to_wait(timeout)))
    }
}

/// Reads a duration as the program's flags do. An empty variable counts as unset.
fn parse(name: &'static str, value: Option<OsString>) -> Result<Option<Duration>, StartError> {
    let value = value.unwrap_or_default();
    let text = value.to_string_lossy();
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }

    let seconds = text.parse::<u32>().map(|seconds| Duration::from_secs(seconds.into()));
    let span = seconds.or_else(|_| duration::parse(text));
    span.map(Some).map_err(|problem| StartError::Variable { name, problem })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const BUILT: StopTimes = StopTimes {
        delay: SECOND,
        grace: Some(Duration::from_secs(30)),
        timeout: Some(Duration::from_secs(90)),
    };

    fn with(delay: &str, timeout: &str) -> Result<StopTimes, StartError> {
        BUILT.with_variables(|name| Some(if name == DELAY_VARIABLE { delay } else { timeout }.into()))
    }

    #[test]
    fn variables_override_the_builder_unless_they_are_empty() {
        assert_eq!(BUILT.with_variables(|_| None).unwrap(), BUILT);
        assert_eq!(with("", " ").unwrap(), BUILT);
        assert_eq!(with("5", "2m\r\n").unwrap(), StopTimes { delay: 5 * SECOND, timeout: Some(120 * SECOND), ..BUILT });
        assert_eq!(with("5min", "1m30s").unwrap(), StopTimes { delay: 300 * SECOND, ..BUILT });
    }

    #[test]
    fn an_invalid_variable_is_named() {
        for value in ["soon", "-1", "1.5", "2M", "99999999999999999999d"] {
            let error = with("", value).unwrap_err().to_string();
            assert!(error.contains(TIMEOUT_VARIABLE) && error.contains(value) && error.contains("1.5s"), "{error}");
        }
    }

    #[test]
    fn by_default_only_a_service_that_awaits_the_stop_gets_a_grace() {
        assert_eq!(StopTimes::default().for_service(false), Duration::ZERO);
        assert_eq!(StopTimes::default().for_service(true), DEFAULT_GRACE);
    }

    #[test]
    fn the_children_keep_a_third_of_the_timeout() {
        assert_eq!(BUILT.for_service(false), 30 * SECOND);
        assert_eq!(StopTimes { timeout: Some(15 * SECOND), ..BUILT }.for_service(false), 10 * SECOND);
        assert_eq!(StopTimes { timeout: None, ..BUILT }.for_service(false), 30 * SECOND);
    }
}
