//! How a task tells the master that it is a member of a gang, which ends when any member does.

use tepui_model::wire::Label;

const LABEL: &str = "tepui.gang";

/// A running gang.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GangMark {
    /// The number of its members.
    pub size: u32,
    /// What no other running gang has: the address and port of its first member.
    pub id: String,
}

impl GangMark {
    /// Returns the label of each member.
    pub fn to_label(&self) -> Label {
        Label {
            key: LABEL.to_owned(),
            value: Some(format!("{}@{}", self.size, self.id)),
        }
    }

    /// Reads a task's labels.
    pub fn of(labels: &[Label]) -> Option<GangMark> {
        let label = labels.iter().find(|label| label.key == LABEL)?;
        let (size, id) = label.value().split_once('@')?;
        let size = size.parse::<u32>().ok()?;
        Some(GangMark {
            size: size.clamp(1, crate::request::MAX_GANG_SIZE),
            id: id.to_owned(),
        })
    }
}
