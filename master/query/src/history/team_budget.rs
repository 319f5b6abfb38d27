//! Each team's share of the events of a minute, so that none can push the others' out of the history.
//!
//! It covers the events of a team's tasks and frameworks. Schedulers limit their own reports.

use super::event::{EventLevel, HistoryEvent};
use std::collections::BTreeSet;
use tepui_service::auth::{
    shares::{Pool, PoolUse, Share},
    teams::{Directory, team_of_unix_user},
};

const EVENTS_PER_MINUTE: u64 = 2000;

/// The teams' events in the latest minute.
#[derive(Debug, Default)]
pub(super) struct TeamBudget {
    minute: u64,
    recorded: PoolUse,
    /// The teams whose history says that events are dropped.
    warned: BTreeSet<String>,
}

fn minute_of(seconds: f64) -> u64 {
    (seconds / 60.0) as u64
}

fn team_of<'a>(directory: &Directory, event: &'a HistoryEvent) -> Option<&'a str> {
    if event.task.is_empty() {
        team_of_unix_user(event.framework_user.as_deref()?)
    } else {
        directory.team_of_role(&event.role)
    }
}

impl TeamBudget {
    /// Returns whether to record an event. A team's first one beyond its share becomes a warning.
    pub(super) fn admit(&mut self, directory: &Directory, event: &mut HistoryEvent) -> bool {
        let Some(team) = team_of(directory, event) else {
            return true;
        };
        if minute_of(event.at) > self.minute {
            *self = TeamBudget {
                minute: minute_of(event.at),
                ..TeamBudget::default()
            };
        }
        let teams = directory.teams.len();
        let share = (self.recorded).share(Pool::Events, EVENTS_PER_MINUTE, team, teams);
        match share.check(team, share.used + 1) {
            // A single team has nobody to push out.
            Err(exceeded) if teams > 1 => {
                event.event = "events_dropped".into();
                event.level = EventLevel::Warning;
                event.text = exceeded.to_string().into();
                event.count = None;
                self.warned.insert(exceeded.team)
            }
            _ => {
                self.recorded.add(Some(team), 1);
                true
            }
        }
    }

    pub(super) fn share(&self, team: &str, teams: usize, now: f64) -> Share {
        if minute_of(now) > self.minute {
            return Share::of(Pool::Events, EVENTS_PER_MINUTE, 0, 0, teams);
        }
        (self.recorded).share(Pool::Events, EVENTS_PER_MINUTE, team, teams)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_service::auth::teams::Team;

    #[test]
    fn a_flood_of_one_team_drops_only_its_own_events() {
        let mut directory = Directory::locked();
        for name in ["lab", "shop"] {
            directory.teams.insert(name.to_owned(), Team::default());
        }
        let mut budget = TeamBudget::default();
        let mut record = |role: &str, at| {
            let mut event = HistoryEvent {
                at,
                event: "task_failed".into(),
                task: "t".into(),
                role: role.into(),
                ..HistoryEvent::default()
            };
            budget.admit(&directory, &mut event).then_some(event)
        };
        let flood = Vec::from_iter((0..5000).filter_map(|_| record("lab/batch", 60.0)));
        assert_eq!(flood.len(), 1001);
        let warning = &flood[1000];
        assert_eq!(&*warning.event, "events_dropped");
        assert!(warning.text.contains("its share is 1000"), "{warning:?}");
        for (role, at) in [("shop", 61.0), ("*", 61.0), ("lab", 120.0)] {
            assert_eq!(&*record(role, at).unwrap().event, "task_failed");
        }
    }
}
