//! What the fuzz targets and the test of their corpora do with an input. Not part of the interface.

use crate::{checkpoint, flags::FLAG_TABLE};
use std::path::Path;

/// Reads a checkpoint as an agent does that starts again.
pub fn checkpoints(data: &[u8]) {
    if !data.starts_with(checkpoint::MAGIC) {
        return;
    }
    if let Ok((_, valid_len)) = checkpoint::parse(data, Path::new("checkpoint")) {
        assert!(valid_len <= data.len());
    }
}

/// Reads each line as an argument of a command line, and all as variables of the environment.
pub fn flags(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    // Paths lead to files, which are no input of ours.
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
        // What is shown of them can be given again.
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
