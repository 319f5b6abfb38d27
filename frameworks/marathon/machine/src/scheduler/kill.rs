//! Instances that somebody ends by name.

use super::{Services, commands::Manner};
use crate::{
    Ask, Instance, Reply,
    instance::{Goal, InstanceId},
};
use std::sync::Arc;

impl Services {
    /// Ends instances; others follow, with the same volumes unless these are given back.
    pub(super) fn end_by_name(&mut self, ids: &[InstanceId], wipe: bool) -> Reply {
        let known = self.known(ids);
        for instance in &known {
            match wipe {
                true => self.set_goal(&instance.id, Goal::Decommissioned),
                false => self.restart(&instance.id),
            }
        }
        Reply::Kills(known)
    }

    /// Ends instances, and there are fewer afterwards, which is a deployment.
    pub(super) fn end_and_scale(
        &mut self,
        ids: &[InstanceId],
        ask: &Ask,
        manner: Manner<'_>,
    ) -> Reply {
        let known = self.known(ids);
        let reply = self.define(ask, manner);
        if let Reply::Deploys { .. } = reply {
            known.iter().for_each(|it| self.retire(&it.id));
        }
        reply
    }

    fn known(&self, ids: &[InstanceId]) -> Vec<Arc<Instance>> {
        let known = ids.iter().filter_map(|it| self.instance(it));
        known.cloned().collect()
    }
}
