//! Logging to standard error and to files, with a verbosity that can be raised temporarily.

use crate::{
    flags::{self, CommonFlags, FlagValueError, value::parse_duration},
    http::routing,
    observability::log_files::{self, LogFiles},
};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use std::{fmt, io::IsTerminal, path::PathBuf, sync::OnceLock, time::Duration};
use tracing::{
    Event, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{
    Layer, Registry,
    filter::LevelFilter,
    fmt::{
        FmtContext, FormatEvent, FormatFields, MakeWriter,
        format::Writer,
        layer,
        time::{FormatTime, SystemTime},
    },
    layer::SubscriberExt,
    registry::LookupSpan,
    reload,
    util::SubscriberInitExt,
};

/// Format of log lines (`--log_format`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line, with `timestamp`, `level`, `target`, `message` and the event's
    /// fields.
    Json,
}

impl flags::FlagValue for LogFormat {
    fn parse(text: &str) -> Result<LogFormat, FlagValueError> {
        match text {
            "text" => Ok(LogFormat::Text),
            "json" => Ok(LogFormat::Json),
            _ => Err(format!("invalid log format {text:?}: expected text or json").into()),
        }
    }
}

impl LogFormat {
    /// Builds a tracing layer that writes this format to `writer`. `ansi` enables colors in text
    /// output.
    fn build_layer<S, W>(self, writer: W, ansi: bool) -> Box<dyn Layer<S> + Send + Sync>
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
        W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
    {
        let fmt_layer = layer().with_writer(writer).with_target(true);
        match self {
            LogFormat::Text => fmt_layer.with_ansi(ansi).boxed(),
            LogFormat::Json => fmt_layer.event_format(JsonFormatter).boxed(),
        }
    }
}

/// Formats each event as a JSON object. Spans are omitted because Tepui uses none.
struct JsonFormatter;

impl<S, N> FormatEvent<S, N> for JsonFormatter
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time))?;
        let mut fields = JsonFieldVisitor(Map::new());
        event.record(&mut fields);
        let JsonFieldVisitor(mut object) = fields;
        let metadata = event.metadata();
        for (name, value) in [
            ("level", metadata.level().as_str()),
            ("target", metadata.target()),
            ("timestamp", &time),
        ] {
            object.insert(name.to_owned(), value.into());
        }
        writeln!(writer, "{}", Value::Object(object))
    }
}

/// Collects the fields of an event into a JSON map.
struct JsonFieldVisitor(Map<String, Value>);

impl Visit for JsonFieldVisitor {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0.insert(field.name().to_owned(), value.into());
    }
}

/// The log level of the process, adjustable at run time.
struct VerbosityControl {
    filter_handle: reload::Handle<LevelFilter, Registry>,
    /// The level set by `--logging_level`.
    base_level: LevelFilter,
    level_override: Mutex<LevelOverride>,
}

/// The most recent verbosity override.
#[derive(Debug, Default)]
struct LevelOverride {
    level: u32,
    /// Incremented on every change, so that the expiry of an earlier override does not undo a later
    /// one.
    generation: u64,
}

static VERBOSITY: OnceLock<VerbosityControl> = OnceLock::new();

/// `--log_dir` is not writable.
#[derive(Debug, thiserror::Error)]
#[error("--log_dir: cannot write to {}", dir.display())]
pub struct Error {
    dir: PathBuf,
    source: std::io::Error,
}

/// Initializes logging from `--logging_level`, `--log_format`, `--quiet`, `--log_dir` and
/// `--logbufsecs`. If the process already has a subscriber, that one is kept.
///
/// # Errors
/// The log directory is not writable.
pub fn init(binary: &str, flags: &CommonFlags) -> Result<(), Error> {
    let files = match &flags.log_dir {
        None => None,
        Some(dir) => {
            let flush_interval = Duration::from_secs(flags.logbufsecs);
            let files = LogFiles::start(dir, binary, flush_interval);
            Some(files.map_err(|source| Error {
                dir: dir.to_owned(),
                source,
            })?)
        }
    };
    install(&flags.logging_level, flags.log_format, flags.quiet, files);
    Ok(())
}

/// Initializes logging to standard error only. `level` has the values of `--logging_level`.
pub fn init_stderr(level: &str, format: LogFormat) {
    install(level, format, false, None);
}

fn install(level: &str, format: LogFormat, quiet: bool, files: Option<LogFiles>) {
    let base_level = match level.to_ascii_uppercase().as_str() {
        _ if quiet && files.is_none() => LevelFilter::OFF,
        "ERROR" => LevelFilter::ERROR,
        "WARNING" | "WARN" => LevelFilter::WARN,
        "DEBUG" => LevelFilter::DEBUG,
        "TRACE" => LevelFilter::TRACE,
        _ => LevelFilter::INFO,
    };
    let (filter, handle) = reload::Layer::new(base_level);
    let stderr_layer =
        (!quiet).then(|| format.build_layer(std::io::stderr, std::io::stderr().is_terminal()));
    let files = files.map(|it| format.build_layer(it, false));
    let started = tracing_subscriber::registry()
        .with(filter)
        .with(stderr_layer)
        .with(files)
        .try_init();
    // This fails if logging is already initialized, as when one process runs a whole cluster. The
    // first subscriber is kept.
    if started.is_ok() {
        let _ = VERBOSITY.set(VerbosityControl {
            filter_handle: handle,
            base_level,
            level_override: Mutex::default(),
        });
    }
}

/// Returns the path of the log file of `binary` that is served through `/files`.
pub fn log_file_path(binary: &str, flags: &CommonFlags) -> Option<PathBuf> {
    let default_path = || {
        Some(log_files::current_log_path(
            flags.log_dir.as_deref()?,
            binary,
        ))
    };
    flags.external_log_file.clone().or_else(default_path)
}

/// Returns the current verbosity on the Mesos scale, where 0 is the level of `--logging_level`.
pub fn level() -> u32 {
    let level_override = VERBOSITY.get().map(|it| &it.level_override);
    level_override.map_or(0, |it| it.lock().level)
}

/// Raises the verbosity for `duration` (1: debug, 2 and above: trace), then reverts to
/// `--logging_level`. Implements SET_LOGGING_LEVEL and `/logging/toggle`.
///
/// Does not override `--quiet`. Must be called within a tokio runtime.
pub fn raise_level(level: u32, duration: Duration) {
    let Some(verbosity) = VERBOSITY.get() else {
        return;
    };
    let generation = verbosity.set(level, None);
    if let Some(generation) = generation.filter(|_| level > 0) {
        tokio::spawn(async move {
            tokio::time::sleep(duration).await;
            verbosity.set(0, Some(generation));
        });
    }
}

impl VerbosityControl {
    /// Sets the level and returns the new generation. Does nothing and returns `None` if
    /// `expected_generation` is given and is not the current one.
    fn set(&self, level: u32, expected_generation: Option<u64>) -> Option<u64> {
        let mut level_override = self.level_override.lock();
        if expected_generation.is_some_and(|it| it != level_override.generation) {
            return None;
        }
        level_override.level = level;
        level_override.generation += 1;
        // Cannot fail: the layer lives as long as the process.
        let _ = self
            .filter_handle
            .reload(effective_filter(self.base_level, level));
        Some(level_override.generation)
    }
}

fn effective_filter(base_level: LevelFilter, level: u32) -> LevelFilter {
    let requested = match level {
        0 => base_level,
        1 => LevelFilter::DEBUG,
        _ => LevelFilter::TRACE,
    };
    match base_level {
        LevelFilter::OFF => base_level,
        _ => base_level.max(requested),
    }
}

/// Invalid query parameters in a `/logging/toggle` request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidToggleQuery(String);

impl fmt::Display for InvalidToggleQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Handles `/logging/toggle?level=N&duration=D`. Without parameters, returns the current verbosity.
/// With both, changes the verbosity and returns an empty body.
///
/// # Errors
/// One of the parameters is missing or malformed.
pub fn toggle(query: Option<&str>) -> Result<String, InvalidToggleQuery> {
    let (level_param, duration_param) = match (
        routing::query_param(query, "level"),
        routing::query_param(query, "duration"),
    ) {
        (None, None) => return Ok(format!("{}\n", level())),
        (Some(level), Some(duration)) => (level, duration),
        (None, _) => {
            return Err(InvalidToggleQuery(
                "Expecting 'level=value' in query.\n".into(),
            ));
        }
        (_, None) => {
            return Err(InvalidToggleQuery(
                "Expecting 'duration=value' in query.\n".into(),
            ));
        }
    };
    let Ok(level) = level_param.parse::<u32>() else {
        return Err(InvalidToggleQuery(format!(
            "Invalid 'level={level_param}': expected a number, 0 or above.\n"
        )));
    };
    let duration = parse_duration(&duration_param).map_err(|error| {
        InvalidToggleQuery(format!("Invalid 'duration={duration_param}': {error}\n"))
    })?;
    raise_level(level, duration);
    Ok(String::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn json_format_includes_event_fields() {
        #[derive(Clone, Default)]
        struct CapturedOutput(Arc<Mutex<Vec<u8>>>);
        impl std::io::Write for CapturedOutput {
            fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
                self.0.lock().write(bytes)
            }
            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
        let output = CapturedOutput::default();
        let sink = output.clone();
        let json_layer = LogFormat::Json.build_layer(move || sink.clone(), true);
        let subscriber = tracing_subscriber::registry().with(json_layer);
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(
                agent_id = "S-1",
                times = 3,
                "an agent is \"away\"\nfor long"
            );
        });
        let line = output.0.lock().clone();
        let line: Value = serde_json::from_slice(&line).unwrap();
        for (field, expected) in [
            ("level", "WARN".into()),
            ("message", "an agent is \"away\"\nfor long".into()),
            ("agent_id", "S-1".into()),
            ("times", Value::from(3)),
        ] {
            assert_eq!(line[field], expected, "{line}");
        }
        assert!(line["timestamp"].is_string() && line["target"].is_string());
    }

    #[test]
    fn override_never_lowers_verbosity() {
        assert_eq!(effective_filter(LevelFilter::INFO, 0), LevelFilter::INFO);
        assert_eq!(effective_filter(LevelFilter::ERROR, 1), LevelFilter::DEBUG);
        assert_eq!(effective_filter(LevelFilter::TRACE, 1), LevelFilter::TRACE);
        assert_eq!(effective_filter(LevelFilter::INFO, 9), LevelFilter::TRACE);
        assert_eq!(effective_filter(LevelFilter::OFF, 9), LevelFilter::OFF);
    }

    #[test]
    fn expired_override_does_not_undo_newer_one() {
        let (_layer, filter_handle) =
            reload::Layer::<LevelFilter, Registry>::new(LevelFilter::INFO);
        let verbosity = VerbosityControl {
            filter_handle,
            base_level: LevelFilter::INFO,
            level_override: Mutex::default(),
        };
        let first = verbosity.set(1, None);
        let second = verbosity.set(2, None);
        assert_eq!(verbosity.set(0, first), None);
        assert_eq!(verbosity.level_override.lock().level, 2);
        assert!(verbosity.set(0, second).is_some());
        assert_eq!(verbosity.level_override.lock().level, 0);
    }

    #[test]
    fn toggle_requires_level_and_duration() {
        assert_eq!(toggle(None).unwrap(), "0\n");
        for (query, expected) in [
            ("level=1", "duration"),
            ("duration=5secs", "level"),
            ("level=-1&duration=5secs", "level=-1"),
            ("level=1&duration=soon", "duration=soon"),
        ] {
            let error = toggle(Some(query)).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
