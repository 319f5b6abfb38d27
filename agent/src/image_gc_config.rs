//! The value of `--image_gc_config`: Mesos' `ImageGcConfig`, which is not part of the v1 API.

use serde_json::Value;
use std::time::Duration;
use tepui_agent_machine::model::wire;
use tepui_service::{
    flags::{FlagValue, FlagValueError, ValueKind, value::parse_json_message},
    text_file::JsonFile,
};

/// The interval if none is given.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);
/// A zero interval would busy-loop.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// When unused images are removed.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ImageGcConfig {
    /// Fraction of the file system of Docker's data root to keep free.
    pub(crate) headroom: f64,
    pub(crate) interval: Duration,
    /// Names of images that are never removed.
    pub(crate) excluded_images: Vec<String>,
}

/// The flag's value, or what is wrong with it. Releases before 0.2.0 accept any value, so an invalid
/// one only causes a warning.
#[derive(Debug, Clone)]
pub(crate) struct ImageGcFlag(Result<ImageGcConfig, String>);

impl FlagValue for ImageGcFlag {
    const KIND: ValueKind = ValueKind::Json;

    fn parse(text: &str) -> Result<ImageGcFlag, FlagValueError> {
        let config = ImageGcConfig::parse(text);
        Ok(ImageGcFlag(config.map_err(|error| error.to_string())))
    }
}

impl ImageGcFlag {
    pub(crate) fn config(&self) -> Option<&ImageGcConfig> {
        self.0.as_ref().ok()
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let error = self.0.as_ref().err()?;
        Some(format!("--image_gc_config is ignored: {error}"))
    }
}

impl ImageGcConfig {
    fn parse(text: &str) -> Result<ImageGcConfig, FlagValueError> {
        let expected = "expected ImageGcConfig as JSON, such as {\"image_disk_headroom\": 0.1}";
        let file = JsonFile::parse(text).map_err(|error| format!("{expected}: {error}"))?;
        let (mut headroom, mut interval, mut excluded) = (None, DEFAULT_INTERVAL, Vec::new());
        for (key, value) in file.value.as_object().ok_or(expected)? {
            let invalid = |problem: &str| format!("line {}: {key}: {problem}", file.line(key));
            match key.as_str() {
                "image_disk_headroom" => {
                    let number = value.as_f64().or_else(|| value.as_str()?.parse().ok());
                    let number = number.filter(|it| (0.0..=1.0).contains(it));
                    headroom = Some(number.ok_or(invalid("expected a number from 0 to 1"))?);
                }
                "image_disk_watch_interval" => {
                    let info = parse_json_message("DurationInfo", &value.to_string());
                    let info: wire::DurationInfo =
                        info.map_err(|_| invalid("expected {\"nanoseconds\": NUMBER}"))?;
                    let nanoseconds = u64::try_from(info.nanoseconds);
                    let nanoseconds = nanoseconds.map_err(|_| invalid("must not be negative"))?;
                    interval = Duration::from_nanos(nanoseconds).max(MIN_INTERVAL);
                }
                "excluded_images" => {
                    let parse = |it: &Value| parse_json_message("Image", &it.to_string()).ok();
                    let images = value
                        .as_array()
                        .and_then(|it| it.iter().map(parse).collect());
                    excluded = images.ok_or(invalid(
                        "expected [{\"type\": \"DOCKER\", \"docker\": {\"name\": NAME}}, ...]",
                    ))?;
                }
                _ => return Err(invalid("unknown key; correct or remove it").into()),
            }
        }
        Ok(ImageGcConfig {
            headroom: headroom.ok_or(expected)?,
            interval,
            excluded_images: docker_names(excluded),
        })
    }
}

/// Returns the names of the Docker images among `images`.
pub(crate) fn docker_names(images: Vec<wire::Image>) -> Vec<String> {
    let docker = images.into_iter().filter_map(|it| it.docker);
    docker.map(|it| it.name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mesos_format_is_accepted() {
        let text = r#"{"image_disk_headroom": 0.4,
            "image_disk_watch_interval": {"nanoseconds": 3600000000000},
            "excluded_images": [{"type": "DOCKER", "docker": {"name": "base:1"}}]}"#;
        let expected = ImageGcConfig {
            headroom: 0.4,
            interval: Duration::from_secs(3600),
            excluded_images: vec!["base:1".into()],
        };
        assert_eq!(ImageGcConfig::parse(text).unwrap(), expected);
    }

    #[test]
    fn invalid_value_is_a_warning_that_names_the_key() {
        for (key, value) in [
            ("image_disk_headroom", "40"),
            ("image_disk_watch_interval", "\"1mins\""),
            ("image_disk_watch_interval", "{\"nanoseconds\": -1}"),
            ("excluded_images", "[\"base:1\"]"),
            ("exclude_images", "[]"),
        ] {
            let flag = ImageGcFlag::parse(&format!("{{\"{key}\": {value}}}")).unwrap();
            let warning = flag.warning().unwrap();
            assert!(warning.contains(&format!("{key}: ")), "{warning}");
        }
        assert!(ImageGcConfig::parse("{}").is_err());
    }
}
