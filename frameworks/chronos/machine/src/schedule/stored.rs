//! A schedule as it is stored.

use super::{
    Days, Invalid, Schedule, Timing, cron::Cron, period::Period, repeating_interval::Repetition, zone::Zone,
};
use jiff::tz::Offset;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use tepui_driver_machine::Timestamp;

/// Everything that is not made again from it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    text: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    zone: String,
    /// Seconds east of UTC, where no zone is named.
    #[serde(default, skip_serializing_if = "is_zero")]
    offset: i32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    start: Option<Start>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    end: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Days::is_empty")]
    except: Days,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    calendars: Vec<String>,
    #[serde(default, skip_serializing_if = "Days::is_empty")]
    closed: Days,
    passed: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left: Option<u64>,
    has_moved: bool,
}

/// The first start of a repetition. It need not be in the text: `R//PT1H` starts when it is sent.
#[derive(Serialize, Deserialize)]
struct Start {
    clock: String,
    at: Timestamp,
}

// Serde calls it with a reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_zero(number: &i32) -> bool {
    *number == 0
}

impl Serialize for Schedule {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let offset = self.zone.rules().to_fixed_offset();
        let start = match &self.timing {
            Timing::Repetition(it) => Some(Start {
                clock: it.clock.to_string(),
                at: it.first,
            }),
            Timing::Cron(_) => None,
        };
        let stored = Stored {
            text: self.text.clone(),
            zone: self.zone_name.clone(),
            offset: offset.map_or(0, Offset::seconds),
            start,
            end: self.end,
            except: self.except.clone(),
            calendars: self.calendars.clone(),
            closed: self.closed.clone(),
            passed: self.passed,
            left: self.left,
            has_moved: self.has_moved,
        };
        stored.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Schedule {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Schedule, D::Error> {
        let stored = Stored::deserialize(from)?;
        let timing = stored.timing().map_err(D::Error::custom)?;
        let zone = match stored.zone.as_str() {
            "" => Zone::fixed(Offset::from_seconds(stored.offset).map_err(D::Error::custom)?),
            name => Zone::named(name),
        };
        Ok(Schedule {
            text: stored.text,
            zone_name: stored.zone,
            zone,
            timing,
            end: stored.end,
            except: stored.except,
            calendars: stored.calendars,
            closed: stored.closed,
            passed: stored.passed,
            left: stored.left,
            has_moved: stored.has_moved,
        })
    }
}

impl Stored {
    fn timing(&self) -> Result<Timing, Invalid> {
        let Some(start) = &self.start else {
            return Cron::read(&self.text).map(Timing::Cron);
        };
        let clock = start.clock.parse();
        Ok(Timing::Repetition(Repetition {
            clock: clock.map_err(|_| Invalid::Start(start.clock.clone()))?,
            first: start.at,
            period: Period::read(self.text.rsplit('/').next().unwrap_or_default())?,
        }))
    }
}
