//! Whose news are told next: those of each job one after the other, so that an owner whom no letter reaches keeps nobody
//! waiting but himself.

use imbl::OrdMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};
use tepui_chronos_machine::notification::News;
use tepui_driver::machine::Timestamp;

/// Jobs whose owners are told something at a time.
const AT_ONCE: usize = 32;

/// How far one way to owners has come.
#[derive(Debug)]
pub(super) struct Turns {
    /// All up to this are told.
    told: Timestamp,
    /// Later ones that are told already.
    done: BTreeSet<Timestamp>,
    /// What is being told, by job.
    busy: BTreeMap<String, Timestamp>,
}

impl Turns {
    pub fn new() -> Turns {
        Turns {
            told: Timestamp(i64::MIN),
            done: BTreeSet::new(),
            busy: BTreeMap::new(),
        }
    }

    /// What can be told from now on beside that which is under way.
    pub fn begin(&mut self, news: &OrdMap<Timestamp, Arc<News>>) -> Vec<(Timestamp, Arc<News>)> {
        let mut begun = Vec::new();
        for (at, it) in news.range((Bound::Excluded(self.told), Bound::Unbounded)) {
            if self.busy.len() == AT_ONCE {
                break;
            }
            if !self.done.contains(at) && !self.busy.contains_key(&it.job.name) {
                self.busy.insert(it.job.name.clone(), *at);
                begun.push((*at, it.clone()));
            }
        }
        begun
    }

    /// This is told. Answers up to where all are, if that is further than before.
    pub fn end(&mut self, at: Timestamp, news: &OrdMap<Timestamp, Arc<News>>) -> Option<Timestamp> {
        self.busy.retain(|_, it| *it != at);
        self.done.insert(at);
        let before = self.told;
        let later = news.range((Bound::Excluded(before), Bound::Unbounded));
        let told = later.map(|(at, _)| *at);
        if let Some(last) = told.take_while(|it| self.done.contains(it)).last() {
            self.told = last;
            // Those that nobody waited for are gone from the news, and from here.
            self.done.retain(|it| *it > last);
        }
        (self.told > before).then_some(self.told)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tepui_chronos_machine::{
        Settings,
        job::{self, Dialect, Door, Terms},
        notification::Event,
        schedule::Calendars,
    };

    fn news(name: &str) -> Arc<News> {
        let body = json!({ "name": name, "command": "true", "schedule": "R1//PT1H" });
        let terms = Terms {
            door: Door::Iso8601,
            dialect: Dialect::V3,
            old: None,
            defaults: &Settings::default().defaults,
            calendars: &Calendars::default(),
            now: Timestamp(1_800_000_000_000),
        };
        let job = job::read(&body, &terms).unwrap().job;
        Arc::new(News::new(Event::Removed, &job))
    }

    #[test]
    fn an_owner_who_is_not_reached_keeps_nobody_else_waiting() {
        let names = ["slow", "slow", "a", "slow", "a", "b"];
        let all = (1..).map(Timestamp).zip(names.map(news)).collect();
        let mut turns = Turns::new();
        let begin =
            |turns: &mut Turns| -> Vec<i64> { turns.begin(&all).iter().map(|it| it.0.0).collect() };
        assert_eq!(begin(&mut turns), [1, 3, 6]);
        assert_eq!(turns.end(Timestamp(3), &all), None);
        assert_eq!(turns.end(Timestamp(6), &all), None);
        assert_eq!(begin(&mut turns), [5]);
        assert_eq!(turns.end(Timestamp(5), &all), None);
        assert!(begin(&mut turns).is_empty());
        assert_eq!(turns.end(Timestamp(1), &all), Some(Timestamp(1)));
        assert_eq!(begin(&mut turns), [2]);
        assert_eq!(turns.end(Timestamp(2), &all), Some(Timestamp(3)));
        assert_eq!(begin(&mut turns), [4]);
        assert_eq!(turns.end(Timestamp(4), &all), Some(Timestamp(6)));
    }
}
