//! The clients of a framework: one for each role that it subscribes to, and for each other one in which it
//! still holds something.
//!
//! A framework may have thousands of roles. So many clients are made and dropped in slices, and others are served in
//! between: the framework is given nothing yet in roles that have no client, and what it has left holds nothing.

use crate::{
    allocator::Allocator,
    frameworks::{FrameworkSpec, Rules},
    index,
};
use tepui_model::Role;

impl Allocator {
    /// Goes on making and dropping clients of a framework that has many. Says whether there is more to do, for
    /// this one or another; to be called again then, soon.
    pub fn settle_roles(&mut self) -> bool {
        let Some(framework) = self.unsettled.pop_front() else {
            return false;
        };
        // The ordinal may be another one's by now, or nobody's.
        if let Some(Some(it)) = self.frameworks.get_mut(framework as usize) {
            let rest = it
                .unsettled
                .len()
                .saturating_sub(self.options.roles_at_once.max(1));
            let roles = it.unsettled.split_off(rest);
            if rest > 0 {
                self.unsettled.push_back(framework);
            }
            self.settle(framework, roles.iter().rev());
            if rest == 0 {
                self.pend_all();
            }
        }
        !self.unsettled.is_empty()
    }

    /// Whether [`Allocator::settle_roles`] has something to do.
    pub fn is_unsettled(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// Takes over a new description of the framework.
    pub(crate) fn describe(&mut self, framework: u32, spec: FrameworkSpec) {
        let it = self.framework_mut(framework);
        let before = it.spec.replace(spec);
        let suppressed = before.map(|it| it.suppressed).unwrap_or_default();
        let clients = self.clients_of(framework);
        // Roles that were left, and those that are revived.
        let mut unfiltered = Vec::new();
        for (role, client) in &clients {
            let spec = self.framework(framework).spec.as_ref();
            let is_subscribed = spec.is_some_and(|it| it.roles.contains(role));
            let is_suppressed = spec.is_some_and(|it| it.suppressed.contains(role));
            self.describe_client(framework, role, *client, is_subscribed);
            let is_revived = suppressed.contains(role) && !is_suppressed;
            if is_revived || !is_subscribed {
                unfiltered.push(*client);
            }
        }
        self.relist(framework);
        self.drop_filters(&unfiltered);
        self.settle_all(framework);
        // Whatever it refused, it may take under its new description.
        let refusers = clients.iter().map(|it| it.1);
        let refusers: Vec<u32> = refusers.filter(|it| self.refusers.get(*it)).collect();
        if !refusers.is_empty() {
            for agent in self.agents.iter_mut().flatten() {
                for client in &refusers {
                    agent.refusals.forget(*client);
                }
            }
        }
        self.pend_all();
    }

    /// What a client can use follows from its framework's description.
    fn describe_client(&mut self, framework: u32, role: &Role, client: u32, is_subscribed: bool) {
        let it = self.frameworks[framework as usize].as_ref();
        let Some(spec) = it.and_then(|it| it.spec.as_ref()) else {
            return;
        };
        self.tree.set_subscribed(client, is_subscribed);
        let rules = Rules::new(&mut self.dimensions, spec, role, &self.minimum);
        self.classes.set(client, rules.constraints.as_ref());
        self.rules[client as usize] = Some(rules);
    }

    /// Makes the clients that are missing, and drops those that neither subscribe nor hold anything: at once when
    /// there are few.
    pub(crate) fn settle_all(&mut self, framework: u32) {
        let it = self.framework(framework);
        let wanted = it.spec.iter().flat_map(|it| &it.roles);
        let missing = wanted.filter(|role| it.clients.get(role).is_none());
        let is_idle = |client: u32| self.tree.client(client).is_idle();
        let idle = it.clients.iter().filter(|(_, client)| is_idle(*client));
        let mut roles: Vec<Role> = missing.chain(idle.map(|(role, _)| role)).cloned().collect();
        let is_long = roles.len() > self.options.roles_at_once;
        if is_long {
            roles.reverse();
            self.unsettled.push_back(framework);
        }
        // Whatever was left to do before is among these.
        let unsettled = &mut self.framework_mut(framework).unsettled;
        match is_long {
            true => *unsettled = roles,
            false => {
                unsettled.clear();
                self.settle(framework, &roles);
            }
        }
    }

    /// Makes clients of those of these roles that have none, which the framework subscribes to, and drops those
    /// that neither subscribe nor hold anything; and the framework if it is known for nothing else.
    pub(crate) fn settle<'a>(&mut self, framework: u32, roles: impl IntoIterator<Item = &'a Role>) {
        let mut idle = Vec::new();
        for role in roles {
            let it = self.framework(framework);
            match it.clients.get(role) {
                Some(client) if self.tree.client(client).is_idle() => idle.push((role, client)),
                Some(_) => {}
                None if it.spec.is_some() => {
                    let client = self.add_client(framework, role);
                    self.describe_client(framework, role, client, true);
                    if self.framework(framework).wants(role) {
                        self.tree.list(client);
                    }
                }
                None => {}
            }
        }
        let ordinals: Vec<u32> = idle.iter().map(|it| it.1).collect();
        self.drop_filters(&ordinals);
        for (role, client) in idle {
            self.tree.remove_client(client);
            self.classes.set(client, None);
            self.rules[client as usize] = None;
            self.framework_mut(framework).clients.remove(role);
        }
        let it = self.framework(framework);
        if it.spec.is_none() && it.clients.is_empty() {
            let id = it.id.clone();
            self.framework_by_id
                .remove(index::hash(id.as_str()), framework);
            self.frameworks[framework as usize] = None;
            self.free_frameworks.push(framework);
        }
    }

    pub(crate) fn ensure_client(&mut self, framework: u32, role: &Role) -> u32 {
        match self.framework(framework).clients.get(role) {
            Some(client) => client,
            None => self.add_client(framework, role),
        }
    }

    fn add_client(&mut self, framework: u32, role: &Role) -> u32 {
        let it = self.framework(framework);
        let id = it.id.clone();
        let (dormant, is_last) = (it.dormant, it.dormant || it.is_new);
        let client = self.tree.add_client(framework, &id, role, &self.quotas);
        self.tree.dormant.put(client, dormant);
        self.tree.last.put(client, is_last);
        if self.rules.len() <= client as usize {
            self.rules.resize_with(client as usize + 1, || None);
        }
        self.rules[client as usize] = None;
        let it = self.framework_mut(framework);
        it.clients.insert(role.clone(), client);
        client
    }

    pub(crate) fn clients_of(&self, framework: u32) -> Vec<(Role, u32)> {
        let clients = self.framework(framework).clients.iter();
        clients
            .map(|(role, client)| (role.clone(), client))
            .collect()
    }

    /// Lists the clients that want offers, and no others.
    pub(crate) fn relist(&mut self, framework: u32) {
        let it = self.framework(framework);
        let wants =
            |client: u32, role: &Role| self.tree.client(client).is_subscribed && it.wants(role);
        let clients = it.clients.iter();
        let clients: Vec<(u32, bool)> = clients
            .map(|(role, client)| (client, wants(client, role)))
            .collect();
        for (client, wants) in clients {
            match wants {
                true => self.tree.list(client),
                false => self.tree.unlist(client),
            }
        }
        if self.claims > 0 {
            // A claim binds while its client wants offers.
            for agent in 0..self.agents.len() {
                if let Some(it) = &self.agents[agent]
                    && it.claim.is_some()
                {
                    self.pend(agent as u32);
                }
            }
        }
    }

    /// Drops the clients' filters; what they refused for another reason is asked again.
    pub(crate) fn drop_filters(&mut self, clients: &[u32]) {
        let clients = clients.iter().copied();
        let clients: Vec<u32> = clients.filter(|it| self.refusers.get(*it)).collect();
        if clients.is_empty() {
            return;
        }
        for agent in self.agents.iter_mut().flatten() {
            for client in &clients {
                agent.refusals.forget(*client);
                agent.filters.remove(*client);
            }
        }
        for client in clients {
            self.refusers.unset(client);
            if let Some(count) = self.filters.get_mut(client as usize) {
                *count = 0;
            }
        }
    }
}
