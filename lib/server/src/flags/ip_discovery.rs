//! `--ip_discovery_command`: a shell command whose output is the value of `--ip`.

use super::{FlagError, RawValues};
use std::{net::IpAddr, process::Command};

/// Runs the command, if one is set, and sets `ip` to the address that it prints.
pub(super) fn resolve(raw: &mut RawValues) {
    let Some((origin, command)) = raw.values.get("ip_discovery_command").cloned() else {
        return;
    };
    let address = match raw.values.get("ip") {
        // As in Mesos, the command overrides the variable.
        Some((ip_origin, _)) if ip_origin != "LIBPROCESS_IP" => {
            Err(format!("cannot be combined with {ip_origin}; remove one"))
        }
        _ => run(&command),
    };
    match address {
        Ok(address) => drop(raw.values.insert("ip", (origin, address.to_string()))),
        Err(reason) => raw.errors.push(FlagError::invalid_value(&origin, reason)),
    }
}

fn run(command: &str) -> Result<IpAddr, String> {
    let output = Command::new("/bin/sh").args(["-c", command]).output();
    let output = output.map_err(|error| format!("cannot run /bin/sh: {error}"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(format!(
            "the command failed ({}); its standard error: {:?}",
            output.status,
            stderr.trim()
        ));
    }
    let stdout = String::from_utf8_lossy(&output.stdout);
    let text = stdout.trim();
    text.parse()
        .map_err(|_| format!("the command printed {text:?}: expected one IP address"))
}
