//! Entry points for the fuzz targets and for the test that replays their corpora. Not part of the
//! public API.

use crate::{
    checkpoint_frames,
    container_dns::ContainerDns,
    entries::{AttributesFlag, ResourcesFlag},
    flags::FLAG_TABLE,
};
use tepui_service::flags::FlagValue;

/// Parses the input as a checkpoint log, as a restarting agent does.
pub fn checkpoints(data: &[u8]) {
    if let Ok(recovered) = checkpoint_frames::recover(data, &[]) {
        // A repaired log needs no second repair.
        let again = checkpoint_frames::recover(&recovered.bytes, data);
        assert_eq!(again.map(|it| it.bytes), Ok(recovered.bytes));
    }
}

/// Parses the input as a file of attributes, resources or DNS settings, and its lines as
/// command-line arguments and as environment variables.
pub fn flags(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = AttributesFlag::parse(&text).map(|it| it.warnings().count());
    let _ = ResourcesFlag::parse(&text).map(|it| it.warnings().count());
    let _ = ContainerDns::parse(&text);
    // Skip paths: they would read files that are not part of the fuzz input.
    if text.contains('/') {
        return;
    }
    let lines = || text.lines().map(str::to_owned);
    let variables = lines().filter_map(|line| {
        let (name, value) = line.trim_start_matches('-').split_once('=')?;
        Some((format!("TEPUI_{}", name.to_uppercase()), value.to_owned()))
    });
    for parsed in [
        FLAG_TABLE.parse(lines(), [], None),
        FLAG_TABLE.parse([""; 0], variables, None),
    ] {
        // The displayed flag values must parse again.
        let Ok(parsed) = parsed else { continue };
        let displayed = parsed.startup.display_values.iter();
        let arguments: Vec<String> = displayed
            .map(|(name, it)| format!("--{name}={it}"))
            .collect();
        let reparsed = FLAG_TABLE.parse(arguments.clone(), [], None);
        let reparsed = reparsed.expect("displayed flags never include --help");
        assert!(
            parsed.errors.is_empty() <= reparsed.errors.is_empty(),
            "{arguments:?}: {:?}",
            reparsed.errors
        );
    }
}

#[test]
fn corpora() {
    tepui_agent_machine::model::fuzzing::replay("checkpoints", checkpoints);
    tepui_agent_machine::model::fuzzing::replay("flags", flags);
}
