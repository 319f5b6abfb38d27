//! Maps a task's terminal status to a shell exit status.

use crate::exit_code::FailureKind;
use tepui_scheduler_api::v1;

/// Returns the exit status that a shell would report for the same command. Mesos provides it only
/// in the status message.
pub(super) fn exit_code(status: &v1::TaskStatus) -> u8 {
    let message = status.message.as_deref().unwrap_or_default();
    let state = status.state();
    if state == v1::TaskState::TaskFinished {
        return 0;
    }
    let number = |prefix: &str| {
        let rest = message.split_once(prefix)?.1;
        let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
        digits.parse::<u8>().ok()
    };
    if let Some(code) = number("exited with status ").filter(|code| *code != 0) {
        return code;
    }
    eprintln!("tepui: {}: {message}", state.as_str_name());
    match parse_signal(message) {
        Some(signal) => 128 + signal,
        None => FailureKind::CannotRun.exit_status(),
    }
}

/// Returns the number of the signal named in a status message.
fn parse_signal(message: &str) -> Option<u8> {
    let name = message.split_once("terminated with signal ")?.1;
    let known = [
        ("Hangup", 1),
        ("Interrupt", 2),
        ("Quit", 3),
        ("Aborted", 6),
        ("Killed", 9),
        ("Segmentation fault", 11),
        ("Terminated", 15),
    ];
    known
        .iter()
        .find(|(known, _)| name.starts_with(known))
        .map(|(_, number)| *number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_signal_from_status_message() {
        assert_eq!(
            parse_signal("Command terminated with signal Killed"),
            Some(9)
        );
        assert_eq!(
            parse_signal("Command terminated with signal Terminated"),
            Some(15)
        );
        assert_eq!(parse_signal("Command exited with status 1"), None);
    }
}
