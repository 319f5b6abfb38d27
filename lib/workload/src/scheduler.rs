//! What a framework says about itself in its labels, and what the master does for it in return.

use tepui_model::wire::{FrameworkInfo, Label, Labels};

/// The label in which a built-in scheduler gives its [`SchedulerKind`].
pub const GATEWAY_LABEL: &str = "tepui.gateway";
/// The label in which a framework lists the [`Feature`]s that it wants, separated by commas.
pub const FEATURES_LABEL: &str = "tepui.features";

/// How a service scheduler asks for [`Feature::ReleaseOffers`]. That of release 0.2.0 would launch on them.
const RELEASE_OFFERS: &str = "release_offers";

/// The API that a built-in scheduler serves at the gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchedulerKind {
    /// Marathon's API.
    Services,
    /// The APIs of Chronos and Metronome.
    Jobs,
}

impl SchedulerKind {
    /// Returns the value of [`GATEWAY_LABEL`].
    pub fn name(self) -> &'static str {
        match self {
            SchedulerKind::Services => "services",
            SchedulerKind::Jobs => "jobs",
        }
    }

    /// Returns the kind in a framework's labels.
    pub fn from_labels(labels: &Labels) -> Option<SchedulerKind> {
        let value = value_of(labels, GATEWAY_LABEL)?;
        [SchedulerKind::Services, SchedulerKind::Jobs]
            .into_iter()
            .find(|kind| kind.name() == value)
    }

    /// Returns the kind of a framework.
    pub fn of(info: &FrameworkInfo) -> Option<SchedulerKind> {
        SchedulerKind::from_labels(info.labels.as_ref()?)
    }

    /// Returns the labels that a scheduler of this kind subscribes with.
    pub fn labels(self) -> Labels {
        let label = |key: &str, value: &str| Label {
            key: key.to_owned(),
            value: Some(value.to_owned()),
        };
        let mut labels = vec![label(GATEWAY_LABEL, self.name())];
        if self == SchedulerKind::Services {
            labels.push(label(FEATURES_LABEL, RELEASE_OFFERS));
        }
        Labels { labels }
    }
}

/// Returns whether a framework asks for a place at the gateway, also as a kind of a later release.
pub fn claims_gateway(info: &FrameworkInfo) -> bool {
    let labels = info.labels.as_ref();
    labels.is_some_and(|labels| value_of(labels, GATEWAY_LABEL).is_some())
}

/// Something that the master does for a framework beyond the Mesos API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Its offers carry [hints](crate::offers::OfferHints).
    Hints,
    /// Its tasks are long-running, and the room of one that ends is kept for its replacement.
    KeptRoom,
    /// It states all of its demand, so nothing is preempted for it on a guess.
    StatesDemand,
    /// It is offered the room that is held for others.
    HeldRoom,
    /// It uses held room only for work that ends in time, and is told which room that is.
    Backfill,
    /// It is offered its unused reservations on agents under disk pressure, to release them.
    ReleaseOffers,
}

impl Feature {
    /// The features that any framework may ask for. The others let a framework pass those that
    /// wait, which only a shared scheduler is trusted with.
    pub const NAMED: [(&'static str, Feature); 3] = [
        ("hints", Feature::Hints),
        ("kept_room", Feature::KeptRoom),
        ("states_demand", Feature::StatesDemand),
    ];

    /// Returns whether a framework has this feature, by its kind or by [`FEATURES_LABEL`].
    pub fn is_on(self, info: &FrameworkInfo) -> bool {
        let Some(labels) = &info.labels else {
            return false;
        };
        match (SchedulerKind::from_labels(labels), self) {
            (Some(kind), Feature::KeptRoom) => kind == SchedulerKind::Services,
            (Some(_), Feature::ReleaseOffers) => {
                requested_names(labels).any(|name| name == RELEASE_OFFERS)
            }
            (Some(kind), Feature::Backfill) => kind == SchedulerKind::Jobs,
            (Some(_), _) => true,
            (None, _) => requested_names(labels).any(|name| Feature::NAMED.contains(&(name, self))),
        }
    }
}

fn requested_names(labels: &Labels) -> impl Iterator<Item = &str> {
    let names = value_of(labels, FEATURES_LABEL).unwrap_or_default();
    names.split(',').map(str::trim)
}

fn value_of<'a>(labels: &'a Labels, key: &str) -> Option<&'a str> {
    let label = labels.labels.iter().find(|label| label.key == key)?;
    Some(label.value())
}

#[cfg(test)]
mod tests {
    use super::*;
    use Feature::*;

    fn features(key: &str, value: &str) -> Vec<Feature> {
        let labels = vec![Label {
            key: key.to_owned(),
            value: Some(value.to_owned()),
        }];
        let info = FrameworkInfo {
            labels: Some(Labels { labels }),
            ..FrameworkInfo::default()
        };
        let all = [
            Hints,
            KeptRoom,
            StatesDemand,
            HeldRoom,
            Backfill,
            ReleaseOffers,
        ];
        all.into_iter()
            .filter(|feature| feature.is_on(&info))
            .collect()
    }

    #[test]
    fn features_follow_from_the_kind_or_the_label() {
        let services = [Hints, KeptRoom, StatesDemand, HeldRoom];
        assert_eq!(features(GATEWAY_LABEL, "services"), services);
        let jobs = [Hints, StatesDemand, HeldRoom, Backfill];
        assert_eq!(features(GATEWAY_LABEL, "jobs"), jobs);
        assert_eq!(features(GATEWAY_LABEL, "other"), []);
        let requested = features(FEATURES_LABEL, "kept_room, hints,backfill,later");
        assert_eq!(requested, [Hints, KeptRoom]);
    }
}
