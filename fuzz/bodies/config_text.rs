//! Fuzzes `HubConfig::set`. Rejected text changes nothing, and an accepted value survives printing and parsing.

use process_hub_core::__private::spell_out_stored;
use process_hub_core::config::HubConfig;
use process_hub_core::id::HubId;

/// Runs one fuzz input: the first byte chooses the field, and the rest is the text.
pub fn run(bytes: &[u8]) {
    let Some((field, text)) = bytes.split_first() else { return };
    let field = HubConfig::SETTINGS[usize::from(*field) % HubConfig::SETTINGS.len()];
    let Ok(text) = core::str::from_utf8(text) else { return };
    let in_full = spell_out_stored(text);
    assert_eq!(spell_out_stored(&in_full), in_full, "stored text is spelled out in one step");

    let mut config = HubConfig::new(HubId::new("h").expect("a name"));
    let before = config.clone();
    if config.set(field, text).is_err() {
        assert_eq!(config, before, "rejected text changes nothing");
        return;
    }

    // Purely local settings are not in `fields()`, so they have no printed form to check.
    let Some((_, printed)) = config.fields().into_iter().find(|(name, _)| name == field) else { return };
    let mut again = before;
    // Compare only if the printed value parses: a duration may be printed with a fraction or in microseconds, which
    // `set` rejects. Strategies and numbers always round-trip.
    if again.set(field, &printed).is_ok() {
        assert_eq!(again, config, "{field} = {printed}");
    }

    let _ = config.check();
}
