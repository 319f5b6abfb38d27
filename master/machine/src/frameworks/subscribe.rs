//! Handles SUBSCRIBE and UPDATE_FRAMEWORK. A subscription is a new framework, a reconnection, or a
//! failover that replaces the existing stream. A rejection is a single ERROR event on the stream
//! (after the 200 response), followed by the end of the stream.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use tepui_auth::users::is_root;
use tepui_model::call::Subscribe;
use tepui_model::event::Event;
use tepui_model::framework::FrameworkInfo;
use tepui_model::id::{FrameworkId, Principal};
use tepui_model::offer::FrameworkFormat;
use tepui_model::role::Role;
use tepui_model::wire;
use tepui_model::wire::scheduler::call::Type;
use tepui_protocol::link;
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;

use crate::authorization::framework_authz_requests;
use crate::counters::Counter;
use crate::frameworks::ack_latency::AckLatency;
use crate::frameworks::framework_table::FrameworkSession;
use crate::input::{ConnectionId, SubscribeInput};
use crate::machine::Machine;
use crate::output::{
    Destination, FRAMEWORK_REMOVED, MessageBody, OutboxMessage, ResponseStatus, SendCondition,
    ViewChange,
};

/// Maximum encoded size of a framework's offer constraints.
const MAX_CONSTRAINTS_BYTES: usize = 1 << 20;
/// A framework above this size counts as large. A principal's large frameworks may total
/// [`MAX_LARGE_BYTES_PER_PRINCIPAL`], because the leader keeps all of them in memory in decoded
/// form.
const LARGE_FRAMEWORK_BYTES: usize = 32 << 10;
const MAX_LARGE_BYTES_PER_PRINCIPAL: usize = 64 << 20;

/// Constraints up to this size count with their encoded size. Larger ones are multiplied by
/// [`CONSTRAINTS_SIZE_FACTOR`], because a hundred compiled regular expressions take far more memory
/// than their source.
const SMALL_CONSTRAINTS_BYTES: usize = 1 << 10;
const CONSTRAINTS_SIZE_FACTOR: usize = 50;

/// Estimates the memory that a framework's info and offer constraints take, in bytes.
fn estimated_size(info: &FrameworkInfo, constraints: usize) -> usize {
    let constraints = match constraints {
        0..=SMALL_CONSTRAINTS_BYTES => constraints,
        _ => CONSTRAINTS_SIZE_FACTOR * constraints,
    };
    info.payload.len() + constraints
}

impl Machine {
    pub(crate) fn handle_subscribe(&mut self, input: SubscribeInput) {
        let connection = input.connection;
        if let Err(message) = self.try_subscribe(input) {
            // An existing subscription on this connection is left as it is.
            self.output.messages.push(OutboxMessage {
                to: Destination::Scheduler(connection),
                message: MessageBody::Event {
                    event: Arc::new(Event::Error(message.clone())),
                    format: FrameworkFormat {
                        multi_role: true,
                        refinement: true,
                    },
                },
                condition: SendCondition::LeadershipConfirmed,
            });
            self.close_connection(
                Destination::Scheduler(connection),
                ResponseStatus::BadRequest,
                &message,
            );
        }
    }

    fn try_subscribe(&mut self, input: SubscribeInput) -> Result<(), String> {
        if self
            .frameworks
            .find_by_connection(input.connection)
            .is_some()
        {
            return Err("this stream is already subscribed".to_owned());
        }
        let subscribe = input.subscribe;
        subscribe
            .check_principal(input.principal.as_ref())
            .map_err(|invalid| invalid.message)?;
        let mut info = subscribe.framework_info;
        if let (None, Some(principal)) = (&info.principal, &input.principal) {
            info = info.with_principal(principal);
        }
        let stored = info.id.as_ref().and_then(|it| self.framework_infos.get(it));
        let info = self.assign_framework_to_team(info, stored.map(|it| &**it))?;
        let suppressed = subscribe.suppressed_roles;
        self.validate_framework(&info, &suppressed, subscribe.offer_constraints.as_deref())?;
        self.authorize(info.principal.as_ref(), &framework_authz_requests(&info))
            .map_err(|forbidden| {
                format!("Framework is not authorized to use its roles: {forbidden}")
            })?;
        let constraints = subscribe.offer_constraints_payload;
        let session = FrameworkSession {
            connection: input.connection,
            stream_id: input.stream_id,
            transport: input.transport,
            format: FrameworkFormat::of(&info),
            metrics: Arc::default(),
            ack_latency: AckLatency::default(),
        };
        let known = info
            .id
            .clone()
            .filter(|id| self.state.framework(id).is_some());
        match known {
            Some(framework_id) => {
                self.resubscribe(&framework_id, info, &suppressed, constraints, session)?
            }
            None => self.subscribe_new(info, &suppressed, constraints, session),
        }
        Ok(())
    }

    /// Validates the framework info, suppressed roles and offer constraints of a SUBSCRIBE or
    /// UPDATE_FRAMEWORK call.
    fn validate_framework(
        &self,
        info: &FrameworkInfo,
        suppressed: &[Role],
        constraints: Option<&wire::scheduler::OfferConstraints>,
    ) -> Result<(), String> {
        info.validate().map_err(|error| error.to_string())?;
        if let Some(allowed) = &self.config.roles
            && let Some(role) = info
                .roles
                .iter()
                .find(|role| !role.is_star() && !allowed.contains(role.as_str()))
        {
            return Err(format!(
                "framework_info.roles: '{role}' is not in the master's --roles"
            ));
        }
        if is_root(&info.user) && !self.config.root_submissions {
            return Err(format!(
                "framework_info.user is '{}', which means root, but --root_submissions is off",
                info.user
            ));
        }
        if let Some(id) = &info.id
            && self.state.framework(id).is_some()
            && !self.is_framework_live(id)
        {
            return Err(FRAMEWORK_REMOVED.to_owned());
        }
        info.validate_suppressed(suppressed)
            .map_err(|error| error.to_string())?;
        if self.matches_stored_framework(info, constraints) {
            // Already accepted once, possibly by an older release.
            return Ok(());
        }
        if let Some(constraints) = constraints {
            let bytes = constraints.encoded_len();
            if bytes > MAX_CONSTRAINTS_BYTES {
                return Err(format!(
                    "offer_constraints has {bytes} bytes; expected at most {MAX_CONSTRAINTS_BYTES}"
                ));
            }
            info.validate_constraints(constraints)
                .map_err(|error| error.to_string())?;
            tepui_allocator::validate_constraint_regexes(constraints)
                .map_err(|error| error.to_string())?;
        }
        let constraints = constraints.map_or(0, |it| it.encoded_len());
        self.check_size_limit(info, estimated_size(info, constraints))
    }

    /// Returns whether the info and offer constraints equal the stored ones.
    fn matches_stored_framework(
        &self,
        info: &FrameworkInfo,
        constraints: Option<&wire::scheduler::OfferConstraints>,
    ) -> bool {
        let record = info.id.as_ref().and_then(|it| self.state.framework(it));
        record.is_some_and(|record| {
            let stored = &record.offer_constraints_payload;
            let stored = wire::scheduler::OfferConstraints::decode(stored.clone());
            record.info_payload == info.payload
                && stored.unwrap_or_default() == constraints.cloned().unwrap_or_default()
        })
    }

    /// Checks that the framework fits within its principal's size limit for large frameworks.
    fn check_size_limit(&self, info: &FrameworkInfo, size: usize) -> Result<(), String> {
        if size <= LARGE_FRAMEWORK_BYTES {
            return Ok(());
        }
        let others = self
            .framework_infos
            .iter()
            .filter(|(id, it)| it.principal == info.principal && info.id.as_ref() != Some(*id));
        let sizes = others.map(|(id, it)| {
            let record = self.state.framework(id);
            estimated_size(
                it,
                record.map_or(0, |it| it.offer_constraints_payload.len()),
            )
        });
        let total = sizes
            .filter(|it| *it > LARGE_FRAMEWORK_BYTES)
            .sum::<usize>()
            + size;
        if total > MAX_LARGE_BYTES_PER_PRINCIPAL {
            Err(format!(
                "framework_info: large frameworks of this principal would total {total} bytes; \
                 expected at most {MAX_LARGE_BYTES_PER_PRINCIPAL} (only frameworks larger than \
                 {LARGE_FRAMEWORK_BYTES} bytes count)"
            ))
        } else {
            Ok(())
        }
    }

    fn subscribe_new(
        &mut self,
        info: FrameworkInfo,
        suppressed: &[Role],
        constraints: Bytes,
        session: FrameworkSession,
    ) {
        self.counters.increment(Counter::MessagesRegisterFramework);
        // A framework ID that this cluster does not know is accepted as is.
        let framework_id = match info.id.clone() {
            Some(id) => id,
            None => self.unused_framework_id(),
        };
        let info = info.with_id(&framework_id);
        self.log_operation(Kind::PutFramework(Box::new(log::PutFramework {
            framework: Some(log::Framework {
                framework_id: framework_id.as_str().to_owned(),
                info_payload: info.payload.clone(),
                suppressed_roles: sorted_role_names(suppressed),
                wall_registered: self.wall.as_secs(),
                offer_constraints_payload: constraints,
                principal: info
                    .principal
                    .as_ref()
                    .map(|it| it.as_str().to_owned())
                    .unwrap_or_default(),
                ..log::Framework::default()
            }),
        })));
        self.framework_infos
            .insert(framework_id.clone(), Arc::new(info));
        let spec = self.framework_spec(&framework_id, false);
        self.allocator.add_framework(&framework_id, spec);
        self.mark_newcomer(&framework_id);
        self.open_session(&framework_id, session);
    }

    /// Generates a framework ID, skipping any that a framework has already supplied itself.
    fn unused_framework_id(&mut self) -> FrameworkId {
        loop {
            let id = self.ids.next_framework_id();
            if self.state.framework(&id).is_none() {
                return id;
            }
        }
    }

    fn resubscribe(
        &mut self,
        framework_id: &FrameworkId,
        info: FrameworkInfo,
        suppressed: &[Role],
        constraints: Bytes,
        session: FrameworkSession,
    ) -> Result<(), String> {
        let known = self.framework_infos.get(framework_id).cloned();
        let info = match &known {
            Some(known) => {
                // Only UPDATE_FRAMEWORK is strict. Here, changes to `user` and `checkpoint` are
                // silently ignored.
                known
                    .validate_update(&info, false)
                    .map_err(|error| error.to_string())?;
                known.updated(&info).with_id(framework_id)
            }
            None => info,
        };
        self.counters
            .increment(Counter::MessagesReregisterFramework);
        // On failover, outstanding offers are recovered without RESCIND events; the allocator makes
        // new ones.
        self.recover_framework_offers(framework_id);
        self.discard_framework_inverse_offers(framework_id);
        if let Some(old_session) = self.frameworks.close_session(framework_id) {
            let error = Arc::new(Event::Error("Framework failed over".to_owned()));
            self.output
                .messages
                .push(old_session.outgoing_event(error, SendCondition::Committed));
            self.close_connection(
                Destination::Scheduler(old_session.connection),
                ResponseStatus::Conflict,
                "Framework failed over",
            );
            self.allocator.deactivate_framework(framework_id);
        }
        self.store_framework_update(framework_id, info, suppressed, constraints);
        self.log_operation(Kind::FrameworkConnected(log::FrameworkConnected {
            framework_id: framework_id.as_str().to_owned(),
            wall_time: self.wall.as_secs(),
        }));
        self.open_session(framework_id, session);
        // This makes agents resend unacknowledged updates immediately instead of after their
        // backoff.
        self.send_framework_info_to_agents(framework_id);
        Ok(())
    }

    /// Replaces the framework's info, suppressed roles and offer constraints in the log and in the
    /// allocator.
    fn store_framework_update(
        &mut self,
        framework_id: &FrameworkId,
        info: FrameworkInfo,
        suppressed: &[Role],
        constraints: Bytes,
    ) {
        let Some(record) = self.state.framework(framework_id).cloned() else {
            return;
        };
        let removed_roles: BTreeSet<Role> = match self.framework_infos.get(framework_id) {
            Some(known) => known.roles.difference(&info.roles).cloned().collect(),
            None => BTreeSet::new(),
        };
        let suppressed_roles = sorted_role_names(suppressed);
        let mut before = record.suppressed_roles.iter();
        if before.any(|it| !suppressed_roles.contains(it)) {
            // Same as REVIVE. The allocator clears the filters of regular offers itself.
            self.inverse_offers.clear_framework_filters(framework_id);
        }
        let changed = record.info_payload != info.payload
            || record.suppressed_roles != suppressed_roles
            || record.offer_constraints_payload != constraints;
        if changed {
            let mut record = log::Framework::clone(&record);
            record.info_payload = info.payload.clone();
            record.suppressed_roles = suppressed_roles;
            record.offer_constraints_payload = constraints;
            self.log_operation(Kind::PutFramework(Box::new(log::PutFramework {
                framework: Some(record),
            })));
        }
        self.framework_infos
            .insert(framework_id.clone(), Arc::new(info));
        // Rescind offers to roles that the framework has left. Its tasks keep running.
        for number in self.offers.numbers_for_framework(framework_id) {
            if self
                .offers
                .get(number)
                .is_some_and(|offer| removed_roles.contains(&offer.role))
            {
                self.rescind_offer(number);
            }
        }
        let active = self.frameworks.is_connected(framework_id);
        let spec = self.framework_spec(framework_id, active);
        self.allocator.update_framework(framework_id, spec);
    }

    fn send_framework_info_to_agents(&mut self, framework_id: &FrameworkId) {
        let Some(info) = self.framework_infos.get(framework_id).cloned() else {
            return;
        };
        // Only agents that run its tasks or executors; the others receive the info with their first
        // task.
        let agents: BTreeSet<String> = self
            .state
            .tasks_of_framework(framework_id)
            .map(|(_, task)| task.agent_id.as_str().to_owned())
            .chain(
                self.state
                    .executors_of_framework(framework_id)
                    .map(|it| it.agent_id.clone()),
            )
            .collect();
        for agent_id in agents {
            self.send_to_agent(
                &agent_id.into(),
                ToAgent::UpdateFramework(link::UpdateFramework {
                    framework_id: framework_id.as_str().to_owned(),
                    framework_info_payload: info.payload.clone(),
                }),
            );
        }
    }

    fn open_session(&mut self, framework_id: &FrameworkId, session: FrameworkSession) {
        self.bind_session(framework_id, session);
        if let Some(metrics) = self.frameworks.metrics(framework_id) {
            metrics.calls.add(Type::Subscribe, 1);
        }
        let subscribed = Event::Subscribed {
            framework_id: framework_id.clone(),
            heartbeat_interval_seconds: self.config.heartbeat_interval.as_secs_f64(),
            master_info: self.master_info.clone(),
        };
        self.send_event(framework_id, subscribed);
        self.send_event(framework_id, Event::Heartbeat);
    }

    /// Marks the framework as connected and activates it for offers.
    pub(crate) fn bind_session(&mut self, framework_id: &FrameworkId, session: FrameworkSession) {
        let transport = session.transport.clone();
        let interval = self.config.heartbeat_interval;
        let old_session = self
            .frameworks
            .open_session(framework_id, session, self.now, interval);
        debug_assert!(
            old_session.is_none(),
            "the framework's previous session is still open"
        );
        self.output.view_changes.push(ViewChange::Framework {
            framework_id: framework_id.clone(),
            connected: true,
            active: true,
            transport: Some(transport),
            metrics: self.frameworks.metrics(framework_id).cloned(),
        });
        // A new connection has no backlog.
        self.allocator.resume_framework(framework_id);
        self.allocator.activate_framework(framework_id);
        self.allocation_schedule.trigger(self.now);
    }

    /// Backpressure: pauses offers to a framework that is not reading its events, since they would
    /// only add to its backlog, and resumes them once it has caught up.
    pub(crate) fn set_scheduler_backpressure(&mut self, connection: ConnectionId, behind: bool) {
        let Some(framework_id) = self.frameworks.find_by_connection(connection).cloned() else {
            return;
        };
        if behind {
            self.allocator.pause_framework(&framework_id);
        } else {
            self.allocator.resume_framework(&framework_id);
            self.allocation_schedule.trigger(self.now);
        }
    }

    /// Handles UPDATE_FRAMEWORK. The call is synchronous: it returns 200 once the change is
    /// durable. Unlike SUBSCRIBE, it rejects changes to `user` and `checkpoint`.
    pub(crate) fn update_framework(
        &mut self,
        framework_id: &FrameworkId,
        principal: Option<&Principal>,
        update: Subscribe,
    ) -> Result<(), String> {
        let Some(known) = self.framework_infos.get(framework_id).cloned() else {
            return Err(format!("unknown framework '{framework_id}'"));
        };
        update
            .check_principal(principal)
            .map_err(|invalid| invalid.message)?;
        let mut info = update.framework_info;
        if let (None, Some(principal)) = (&info.principal, &known.principal) {
            info = info.with_principal(principal);
        }
        let info = self.assign_framework_to_team(info, Some(&known))?;
        let suppressed = update.suppressed_roles;
        self.validate_framework(&info, &suppressed, update.offer_constraints.as_deref())?;
        known
            .validate_update(&info, true)
            .map_err(|error| error.to_string())?;
        let info = info.with_id(framework_id);
        self.frameworks
            .set_format(framework_id, FrameworkFormat::of(&info));
        let changed = known.payload != info.payload;
        self.store_framework_update(
            framework_id,
            info,
            &suppressed,
            update.offer_constraints_payload,
        );
        if changed {
            self.send_framework_info_to_agents(framework_id);
        }
        self.allocation_schedule.trigger(self.now);
        Ok(())
    }

    // ------------------------------------------------------------ SUPPRESS and REVIVE

    /// Handles SUPPRESS and REVIVE. Empty `roles` means all of the framework's roles. If any role
    /// is not one of the framework's, the whole call is ignored.
    pub(crate) fn set_suppressed(
        &mut self,
        framework_id: &FrameworkId,
        roles: &[Role],
        suppress: bool,
    ) {
        let Some(info) = self.framework_infos.get(framework_id).cloned() else {
            return;
        };
        if roles.iter().any(|role| !info.roles.contains(role)) {
            return;
        }
        let roles: Vec<Role> = if roles.is_empty() {
            info.roles.iter().cloned().collect()
        } else {
            roles.to_vec()
        };
        let Some(record) = self.state.framework(framework_id) else {
            return;
        };
        let before = &record.suppressed_roles;
        let mut after: BTreeSet<String> = before.iter().cloned().collect();
        for role in &roles {
            if suppress {
                after.insert(role.as_str().to_owned());
            } else {
                after.remove(role.as_str());
            }
        }
        let after: Vec<String> = after.into_iter().collect();
        if *before != after {
            self.log_operation(Kind::SetSuppressed(log::SetSuppressed {
                framework_id: framework_id.as_str().to_owned(),
                suppressed_roles: after,
            }));
        }
        if suppress {
            self.counters.increment(Counter::MessagesSuppressOffers);
            self.allocator.suppress(framework_id, &roles);
            self.end_shortlists(framework_id, |role| roles.contains(role));
        } else {
            self.counters.increment(Counter::MessagesReviveOffers);
            self.choose_shortlists(framework_id, &roles);
            self.allocator.revive(framework_id, &roles);
            self.guarantee_rounds.on_revive(&roles);
            self.inverse_offers.clear_framework_filters(framework_id);
            self.allocation_schedule.trigger(self.now);
        }
    }
}

// Sorted and deduplicated, so that equal sets produce equal records.
fn sorted_role_names(roles: &[Role]) -> Vec<String> {
    let names: BTreeSet<&str> = roles.iter().map(Role::as_str).collect();
    names.into_iter().map(str::to_owned).collect()
}
