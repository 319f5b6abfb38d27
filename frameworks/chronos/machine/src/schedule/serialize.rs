//! Serializes a schedule as fields of its job, for API responses.

use super::Schedule;
use serde::ser::SerializeMap;

impl Schedule {
    /// Adds the schedule's fields to those of its job. Those that Chronos lacks are added only if set.
    #[deny(unused_variables)]
    pub(crate) fn serialize_fields<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let Schedule {
            id,
            zone_name,
            excluded_days,
            calendars,
            // Written through `current_expression` and `formatted_end`.
            expression: _,
            zone: _,
            recurrence: _,
            end_time: _,
            consumed_until: _,
            remaining_runs: _,
            has_advanced: _,
            // Copied from the calendars.
            calendar_days: _,
        } = self;
        map.serialize_entry("schedule", &self.current_expression())?;
        map.serialize_entry("scheduleTimeZone", zone_name)?;
        if let Some(id) = id {
            map.serialize_entry("scheduleId", id)?;
        }
        if let Some(end) = self.formatted_end() {
            map.serialize_entry("scheduleEnd", &end)?;
        }
        if !excluded_days.is_empty() {
            map.serialize_entry("excludedDays", excluded_days)?;
        }
        if !calendars.is_empty() {
            map.serialize_entry("excludedCalendars", calendars)?;
        }
        Ok(())
    }
}
