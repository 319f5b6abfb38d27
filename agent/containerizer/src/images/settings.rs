//! Reads an image's configuration, and combines it with a task's command.

use super::{digest::Digest, store::Image};
use oci_spec::image::{Arch, ImageConfiguration, Os};
use serde::{Deserialize, Serialize};
use tepui_model::wire::CommandInfo;

/// More than Docker can build.
const MAX_LAYERS: usize = 128;

/// The names of the signals from 1 on.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM \
    STKFLT CHLD CONT STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// How an image wants to be run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RunSettings {
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
    pub variables: Vec<(String, String)>,
    /// `USER[:GROUP]`, or empty.
    pub user: String,
    /// Empty if the image sets none.
    pub working_dir: String,
    pub stop_signal: i32,
    /// The paths of `VOLUME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
}

/// Parses the configuration of the image `reference`. The architecture for which an index lists it
/// overrides its own, which cross-builds often get wrong.
pub(super) fn parse(reference: String, json: &[u8], listed: Option<Arch>) -> Result<Image, String> {
    let image: ImageConfiguration = serde_json::from_slice(json)
        .map_err(|error| format!("its configuration is invalid: {error}"))?;
    let architecture = listed.as_ref().unwrap_or(image.architecture());
    let (os, own) = (image.os(), Arch::default());
    if (os, architecture) != (&Os::Linux, &own) {
        return Err(format!(
            "it is built for {os}/{architecture}, and this agent runs linux/{own}"
        ));
    }
    let layers = image.rootfs().diff_ids();
    if !(1..=MAX_LAYERS).contains(&layers.len()) {
        return Err(format!(
            "it has {} layers; expected 1 to {MAX_LAYERS}",
            layers.len()
        ));
    }
    let layers = layers.iter().cloned().map(Digest::try_from);
    let config = image.config().clone().unwrap_or_default();
    let variables = config
        .env()
        .iter()
        .flatten()
        .filter_map(|it| it.split_once('='));
    let signal = config.stop_signal().as_deref().unwrap_or_default();
    let mut volumes = config.volumes().clone().unwrap_or_default();
    volumes.sort_unstable();
    Ok(Image {
        reference,
        manifest: None,
        layers: layers.collect::<Result<_, _>>()?,
        settings: RunSettings {
            entrypoint: config
                .entrypoint()
                .clone()
                .filter(|it| *it != [""])
                .unwrap_or_default(),
            command: config.cmd().clone().unwrap_or_default(),
            variables: variables.map(|it| (it.0.into(), it.1.into())).collect(),
            user: config.user().clone().unwrap_or_default(),
            working_dir: config.working_dir().clone().unwrap_or_default(),
            stop_signal: parse_signal(signal)
                .ok_or_else(|| format!("its STOPSIGNAL '{signal}' is not a signal"))?,
            volumes,
        },
    })
}

pub(super) fn parse_signal(text: &str) -> Option<i32> {
    let text = text.to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    let number = match name.split_at_checked(5) {
        _ if text.is_empty() => libc::SIGTERM,
        Some(("RTMIN", "")) => libc::SIGRTMIN(),
        Some(("RTMAX", "")) => libc::SIGRTMAX(),
        Some(("RTMIN", offset)) => libc::SIGRTMIN().checked_add(offset.parse().ok()?)?,
        Some(("RTMAX", offset)) => libc::SIGRTMAX().checked_add(offset.parse().ok()?)?,
        _ => {
            let named = (1..).zip(SIGNALS.split(' ')).find(|it| it.1 == name);
            named.map(|it| it.0).or_else(|| name.parse().ok())?
        }
    };
    (1..=libc::SIGRTMAX()).contains(&number).then_some(number)
}

impl RunSettings {
    /// Completes a command that names no program: the entry point runs with the command's
    /// arguments, or else with the image's.
    pub fn complete(&self, mut command: CommandInfo) -> Result<CommandInfo, &'static str> {
        if command.value.is_none() {
            if command.shell() || command.arguments.is_empty() {
                command.arguments.clone_from(&self.command);
            }
            command
                .arguments
                .splice(..0, self.entrypoint.iter().cloned());
            let missing = "command.value is missing, and the image has no ENTRYPOINT or CMD";
            command.value = Some(command.arguments.first().ok_or(missing)?.clone());
            command.shell = Some(false);
        }
        Ok(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn signals_are_read_by_name_and_number() {
        let texts = ["", "SIGQUIT", "winch", "9", "SIGRTMIN+3", "0", "65", "SIG"];
        let numbers = texts.map(|it| parse_signal(it).unwrap_or(-1));
        assert_eq!(numbers, [15, 3, 28, 9, 37, -1, -1, -1]);
    }

    #[test]
    fn unusable_configurations_are_refused() {
        let valid = Digest::of(b"");
        for (os, layers, expected) in [
            ("windows", vec![valid.as_str()], "built for windows/"),
            ("linux", vec![], "0 layers"),
            ("linux", vec![valid.as_str(); 129], "129 layers"),
            ("linux", vec!["sha256:../.."], "not a SHA-256 digest"),
        ] {
            let rootfs = json!({"type": "layers", "diff_ids": layers});
            let json = json!({"os": os, "architecture": Arch::default(), "rootfs": rootfs});
            let error = parse("a".into(), json.to_string().as_bytes(), None).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
