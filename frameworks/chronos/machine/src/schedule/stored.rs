//! The stored format of a schedule.

use super::{
    ExcludedDays, Recurrence, Schedule, ScheduleError, cron::CronExpression, period::Period,
    repeating_interval::RepeatingInterval, zone::ScheduleZone,
};
use jiff::tz::Offset;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use tepui_framework_machine::Timestamp;

/// The fields of a [`Schedule`] that cannot be derived from the others.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredSchedule {
    text: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    zone: String,
    /// The offset in seconds east of UTC, used if no time zone is named.
    #[serde(default, skip_serializing_if = "is_zero")]
    offset: i32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    start: Option<StoredStart>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    end: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "ExcludedDays::is_empty")]
    except: ExcludedDays,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    calendars: Vec<String>,
    #[serde(default, skip_serializing_if = "ExcludedDays::is_empty")]
    closed: ExcludedDays,
    passed: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left: Option<u64>,
    has_moved: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<String>,
}

/// The first start of a repeating interval. It is stored because the expression may omit it:
/// `R//PT1H` starts when it is submitted.
#[derive(Serialize, Deserialize)]
struct StoredStart {
    clock: String,
    at: Timestamp,
}

// Serde's `skip_serializing_if` passes a reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_zero(number: &i32) -> bool {
    *number == 0
}

impl Serialize for Schedule {
    #[deny(unused_variables)]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Schedule {
            id,
            expression,
            zone_name,
            zone,
            recurrence,
            end_time,
            excluded_days,
            calendars,
            calendar_days,
            consumed_until,
            remaining_runs,
            has_advanced,
        } = self;
        let offset = zone.rules().to_fixed_offset();
        let start = match recurrence {
            Recurrence::Repetition(it) => Some(StoredStart {
                clock: it.first_wall_time.to_string(),
                at: it.first,
            }),
            Recurrence::Cron(_) => None,
        };
        let stored = StoredSchedule {
            text: expression.clone(),
            zone: zone_name.clone(),
            offset: offset.map_or(0, Offset::seconds),
            start,
            end: *end_time,
            except: excluded_days.clone(),
            calendars: calendars.clone(),
            closed: calendar_days.clone(),
            passed: *consumed_until,
            left: *remaining_runs,
            has_moved: *has_advanced,
            id: id.clone(),
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Schedule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Schedule, D::Error> {
        let stored = StoredSchedule::deserialize(deserializer)?;
        let recurrence = stored.parse_recurrence().map_err(D::Error::custom)?;
        let zone = match stored.zone.as_str() {
            "" => {
                ScheduleZone::fixed(Offset::from_seconds(stored.offset).map_err(D::Error::custom)?)
            }
            name => ScheduleZone::from_name(name),
        };
        Ok(Schedule {
            id: stored.id,
            expression: stored.text,
            zone_name: stored.zone,
            zone,
            recurrence,
            end_time: stored.end,
            excluded_days: stored.except,
            calendars: stored.calendars,
            calendar_days: stored.closed,
            consumed_until: stored.passed,
            remaining_runs: stored.left,
            has_advanced: stored.has_moved,
        })
    }
}

impl StoredSchedule {
    fn parse_recurrence(&self) -> Result<Recurrence, ScheduleError> {
        let Some(start) = &self.start else {
            return CronExpression::parse(&self.text).map(Recurrence::Cron);
        };
        let clock = start.clock.parse();
        Ok(Recurrence::Repetition(RepeatingInterval {
            first_wall_time: clock.map_err(|_| ScheduleError::InvalidStart(start.clock.clone()))?,
            first: start.at,
            period: Period::parse(self.text.rsplit('/').next().unwrap_or_default())?,
        }))
    }
}
