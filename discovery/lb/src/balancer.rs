//! The event loop, which keeps HAProxy in step with the table.

use crate::{
    config::HEALTH_VARIABLE,
    fitness::Verdict,
    loader::Loader,
    plan::{Catalog, Plan},
    probes::Prober,
    process::Process,
    rates::RateMeter,
    reload_groups::ReloadGroups,
    report::Reporter,
    servers::{InFlight, Servers},
    traffic::TrafficMeter,
};
use anyhow::{Result, ensure};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tepui_discovery::Tables;
use tepui_endpoints::{Table, Version, balancer::Ack};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};

/// The period of retries and of the checks for new certificates and freed ports.
const TICK: Duration = Duration::from_secs(1);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The files are written at most once in this time for each server, so that the cost of a change
/// does not grow with the table.
const SAVE_INTERVAL_PER_SERVER: Duration = Duration::from_millis(2);

pub(crate) struct Balancer {
    loader: Loader,
    reporter: Reporter,
    prober: Prober,
    rate_meter: RateMeter,
    traffic_meter: TrafficMeter,
    process: Option<Process>,
    started_at: Instant,
    /// The last table that was applied.
    table: Option<Table>,
    /// The version of the last table for which no backend waits in `reload_groups`.
    loaded_version: Option<Version>,
    reload_groups: ReloadGroups,
    catalog: Catalog,
    /// What HAProxy has.
    plan: Plan,
    servers: Servers,
    /// The catalog or the facts have changed since `plan` was made.
    needs_plan: bool,
    /// HAProxy may differ from `plan` and `servers`.
    needs_reload: bool,
    /// Set through the status paths.
    pub wants_reload: Arc<AtomicBool>,
    /// The last attempt to load a plan failed. The next tick tries again.
    has_failed: bool,
    /// Since when the files are out of date.
    unsaved_since: Option<Instant>,
    next_poll: Instant,
}

impl Balancer {
    /// Starts HAProxy without routes.
    pub async fn start(mut loader: Loader, reporter: Reporter) -> Result<Balancer> {
        let (plan, servers) = (
            Plan {
                owners: loader.saved_owners(),
                ..Plan::default()
            },
            Servers::default(),
        );
        loader.check(&plan, &servers, &plan).await?;
        loader.save(&plan, &servers)?;
        Ok(Balancer {
            process: Some(loader.haproxy.start().await?),
            started_at: Instant::now(),
            loader,
            reporter,
            prober: Prober::default(),
            rate_meter: RateMeter::default(),
            traffic_meter: TrafficMeter::new(),
            table: None,
            loaded_version: None,
            reload_groups: ReloadGroups::default(),
            catalog: Catalog::default(),
            plan,
            servers,
            needs_plan: false,
            needs_reload: false,
            wants_reload: Arc::default(),
            has_failed: false,
            unsaved_since: None,
            next_poll: Instant::now(),
        })
    }

    /// Runs until `shutdown` completes, and stops HAProxy.
    pub async fn run(
        mut self,
        mut tables: Tables,
        mut verdicts: watch::Receiver<Verdict>,
        shutdown: impl Future<Output = ()>,
    ) {
        let mut shutdown = std::pin::pin!(shutdown);
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tables.mark_changed();
        loop {
            let mut is_ack_awaited = false;
            let group_due_at = self.reload_groups.due_at();
            tokio::select! {
                () = &mut shutdown => break,
                Ok(()) = tables.changed() => {
                    let table = tables.borrow_and_update().clone();
                    is_ack_awaited = table.is_some_and(|it| self.apply(it));
                }
                Ok(()) = verdicts.changed() => {}
                results = self.prober.results(&self.servers) => {
                    results.iter().for_each(|it| self.servers.note_probe(&it.0, it.1));
                }
                status = ended(&mut self.process) => {
                    tracing::error!(status, "HAProxy has ended; starting it again");
                    (self.process, self.needs_reload) = (None, true);
                    // One that ends again at once is restarted only by the ticks.
                    self.has_failed = self.started_at.elapsed() < TICK / 10;
                }
                () = sleep_until(self.next_poll), if self.servers.has_pending() => {}
                () = sleep_until(group_due_at.unwrap_or(self.next_poll)),
                    if group_due_at.is_some() && !self.has_failed => self.needs_plan = true,
                _ = ticks.tick() => self.tick().await,
            }
            let is_healthy = verdicts.borrow_and_update().is_healthy;
            self.set_health(is_healthy).await;
            self.update_servers().await;
            // A scheduler that waits for the acknowledgement does not wait for a group.
            self.needs_plan |= is_ack_awaited && group_due_at.is_some();
            if (self.needs_plan || self.needs_reload) && !self.has_failed {
                self.update_plan(!is_ack_awaited).await;
                // A service that is new here may have draining tasks.
                is_ack_awaited = true;
            }
            if self.reload_groups.due_at().is_none() {
                self.loaded_version = self.table.as_ref().map(|table| table.version);
                if !self.needs_plan && !self.needs_reload && self.plan.has_table {
                    self.loader.confirm_delivery();
                }
            }
            self.prober.add(self.servers.take_probes());
            self.acknowledge(is_ack_awaited).await;
        }
        if let Some(process) = self.process.take() {
            process.stop().await;
        }
    }

    /// Takes in a table. Returns whether a scheduler waits for its acknowledgement.
    fn apply(&mut self, table: Table) -> bool {
        self.needs_plan |= self.table.is_none();
        let before = self.table.take().unwrap_or_default();
        self.needs_plan |= self.catalog.update(&before, &table, &self.loader.options);
        let has_new_drain = self.servers.update(&before, &table);
        self.table = Some(table);
        has_new_drain
    }

    /// Returns HAProxy if it is known to match `plan` and `servers`.
    fn in_step(&self) -> Option<&Process> {
        self.process.as_ref().filter(|_| !self.needs_reload)
    }

    fn repair_after(&mut self, result: Result<()>) {
        if let Err(error) = result {
            tracing::warn!("reloading HAProxy: {error:#}");
            self.needs_reload = true;
        }
    }

    async fn set_health(&mut self, is_healthy: bool) {
        if std::mem::replace(&mut self.loader.is_healthy, is_healthy) == is_healthy {
            return;
        }
        self.unsaved_since.get_or_insert_with(Instant::now);
        if let Some(process) = &self.process {
            let result = process.runtime.set_flag(HEALTH_VARIABLE, is_healthy).await;
            self.repair_after(result);
        }
    }

    async fn update_servers(&mut self) {
        let commands = self.servers.settle();
        if commands.first.is_empty() && commands.then.is_empty() {
            return;
        }
        self.unsaved_since.get_or_insert_with(Instant::now);
        // While reloads fail, the commands that still work are better than none.
        let Some(process) = &self.process else { return };
        let mut result = process.runtime.run(&commands.first).await;
        if result.is_ok() || self.has_failed {
            result = result.and(process.runtime.run(&commands.then).await);
        }
        self.repair_after(result);
    }

    async fn update_plan(&mut self, may_wait: bool) {
        let running = self.process.as_ref().map(|_| &self.plan);
        self.loader.inspect_host(&self.catalog, running).await;
        let plan = self.make_plan();
        let only_adds = self.in_step().is_some() && plan.only_adds_to(&self.plan);
        let backends = plan.backends.len();
        if may_wait && only_adds && self.reload_groups.should_wait(backends, Instant::now()) {
            self.needs_plan = false;
            return;
        }
        self.reload_groups.stop_waiting();
        let result = self.load_plan(plan).await;
        if only_adds {
            self.reload_groups.on_reload(Instant::now());
        }
        let mut routes = self.plan.routes.clone();
        self.has_failed = result.is_err();
        if let Err(error) = result {
            tracing::error!("cannot configure HAProxy; retrying: {error:#}");
            for (name, backend) in &self.make_plan().backends {
                if !self.plan.has(name, backend) {
                    let errors = routes.errors.entry(backend.source.services[0].clone());
                    errors
                        .or_default()
                        .push(format!("{name} is not loaded: {error}"));
                }
            }
        }
        let reported = self.reporter.routes();
        for (service, errors) in &routes.errors {
            if reported.errors.get(service) != Some(errors) {
                tracing::warn!(service = ?service, "cannot route as labelled: {}", errors.join("; "));
            }
        }
        self.reporter.set_routes(routes);
        self.reporter.set_urls(&self.plan.urls);
    }

    fn make_plan(&self) -> Plan {
        match self.table {
            Some(_) => {
                self.catalog
                    .plan(&self.loader.options, &self.loader.facts, &self.plan.owners)
            }
            None => self.plan.clone(),
        }
    }

    async fn load_plan(&mut self, plan: Plan) -> Result<()> {
        let table = self.table.clone().unwrap_or_default();
        let mut first_plan = Some(plan);
        // Each further round leaves out backends that HAProxy has refused.
        loop {
            let plan = first_plan.take().unwrap_or_else(|| self.make_plan());
            if self.in_step().is_some() && !plan.needs_reload(&self.plan) {
                self.announce(&plan).await;
                self.servers.set_plan(&plan, &table);
                self.update_servers().await;
                let result = self.update_maps(&plan).await;
                self.repair_after(result);
                self.plan = plan;
                self.unsaved_since.get_or_insert_with(Instant::now);
                if self.needs_reload {
                    continue;
                }
                break;
            }
            let mut servers = self.servers.clone();
            servers.set_plan(&plan, &table);
            servers.settle();
            servers.forget_gone();
            if self.loader.check(&plan, &servers, &self.plan).await? {
                self.announce(&plan).await;
                self.loader.save(&plan, &servers)?;
                match &mut self.process {
                    Some(process) => {
                        let limit = self.loader.options.max_old_workers.into();
                        let (worker, rows) = process.reload(limit).await?;
                        let now = Instant::now();
                        (self.traffic_meter).record(&rows, worker, &self.servers, &table, now);
                    }
                    None => {
                        self.process = Some(self.loader.haproxy.start().await?);
                        self.started_at = Instant::now();
                    }
                }
                tracing::info!(
                    backends = plan.backends.len(),
                    "HAProxy has loaded its configuration"
                );
                (self.plan, self.servers, self.unsaved_since) = (plan, servers, None);
                // Until there is a table, the certificates that labels name are unknown.
                if self.plan.has_table {
                    self.loader.remove_unused_certificates();
                }
                break;
            }
        }
        (self.needs_plan, self.needs_reload) = (false, false);
        Ok(())
    }

    /// Tells the masters about the services that are about to get requests.
    async fn announce(&mut self, plan: &Plan) {
        let reported = self.reporter.routes();
        if !plan.routes.services.is_subset(&reported.services) {
            let mut routes = (*reported).clone();
            routes.services.extend(plan.routes.services.iter().cloned());
            self.reporter.set_routes(routes);
            self.reporter.flush_routes().await;
        }
    }

    async fn update_maps(&self, plan: &Plan) -> Result<()> {
        for (new, old) in plan.maps().into_iter().zip(self.plan.maps()) {
            if let Some(process) = self.in_step().filter(|_| new != old) {
                process.runtime.replace_map(new.0, new.1).await?;
            }
        }
        Ok(())
    }

    async fn acknowledge(&mut self, is_awaited: bool) {
        let Some(version) = self.loaded_version else {
            return;
        };
        let start = Instant::now();
        if self.servers.has_pending() && (is_awaited || start >= self.next_poll) {
            match self.in_flight().await {
                Ok(in_flight) => self.servers.release(&in_flight),
                Err(error) => tracing::debug!("cannot count the requests in flight: {error:#}"),
            }
            self.next_poll = Instant::now() + DRAIN_POLL_INTERVAL.max(start.elapsed() * 2);
        }
        let pending = self.servers.pending();
        self.reporter.set_ack(Ack { version, pending }, is_awaited);
    }

    async fn in_flight(&mut self) -> Result<InFlight> {
        let (servers, mut in_flight) = (self.servers.draining_servers(), InFlight::default());
        let Some(process) = &mut self.process else {
            in_flight.idle.extend(servers);
            return Ok(in_flight);
        };
        ensure!(
            !self.needs_reload,
            "HAProxy may still route to draining tasks"
        );
        if !process.known.old_workers.is_empty() {
            process.known.old_workers = process.runtime.processes().await?.old_workers;
        }
        for worker in &process.known.old_workers {
            in_flight
                .in_old_workers
                .extend(process.runtime.busy_servers(*worker).await?);
        }
        in_flight.idle = process.runtime.idle_servers(&servers).await?;
        Ok(in_flight)
    }

    async fn tick(&mut self) {
        self.has_failed = false;
        if self.wants_reload.swap(false, Ordering::Relaxed) {
            self.loader.facts.refused.clear();
            self.needs_reload = true;
        }
        let running = self.process.as_ref().map(|_| &self.plan);
        self.needs_plan |= self.loader.inspect_host(&self.catalog, running).await;
        let result = self.tidy_haproxy().await;
        self.repair_after(result);
        self.report_requests().await;
        if let Some(since) = self.unsaved_since
            && since.elapsed() >= SAVE_INTERVAL_PER_SERVER * self.servers.count() as u32
        {
            match self.loader.save(&self.plan, &self.servers) {
                Ok(()) => self.unsaved_since = None,
                Err(error) => tracing::warn!("{error:#}"),
            }
        }
    }

    async fn report_requests(&mut self) {
        let (now, worker) = (
            Instant::now(),
            self.in_step().and_then(|it| it.known.worker),
        );
        let is_traffic_due = self.traffic_meter.is_due(now);
        if (is_traffic_due || self.rate_meter.is_due(worker, now))
            && let Err(error) = self.measure_requests().await
        {
            tracing::debug!("cannot count the requests: {error:#}");
        }
        self.reporter
            .set_rates(self.rate_meter.rates(Instant::now()));
        if is_traffic_due && let Some(traffic) = self.traffic_meter.take_report(now) {
            self.reporter.set_traffic(traffic);
        }
    }

    /// Reads HAProxy's counters: those of the backends for the services that autoscale on requests,
    /// and those of the servers that have had requests.
    async fn measure_requests(&mut self) -> Result<()> {
        let (Some(process), Some(table)) = (self.in_step(), &self.table) else {
            return Ok(());
        };
        let (runtime, worker) = (process.runtime.clone(), process.known.worker);
        let mut rows = runtime.backend_stats().await?;
        let now = Instant::now();
        if self.rate_meter.is_due(worker, now) {
            let mut services = BTreeMap::<_, Vec<_>>::new();
            for (name, backend) in &self.plan.backends {
                for key in &backend.source.services {
                    if (table.services.get(key)).is_some_and(|it| it.needs_request_rate) {
                        services.entry(key.clone()).or_default().push(name.clone());
                    }
                }
            }
            let counters = rows.iter().map(|it| (it.backend.clone(), it.sessions));
            (self.rate_meter).record(&services, counters.collect(), worker, now);
        }
        rows.retain(|it| {
            self.plan.backends.contains_key(&it.backend) && self.traffic_meter.is_active(it, worker)
        });
        let of_servers = runtime.server_stats(&rows).await?;
        rows.extend(of_servers);
        (self.traffic_meter).record(&rows, worker, &self.servers, table, now);
        Ok(())
    }

    /// Notices a reload by someone else, and deletes the servers of ended tasks.
    async fn tidy_haproxy(&mut self) -> Result<()> {
        let Some(process) = self.in_step() else {
            return Ok(());
        };
        let (runtime, worker) = (process.runtime.clone(), process.known.worker);
        let is_same = runtime.processes().await?.worker == worker;
        ensure!(is_same, "another program has reloaded it");
        let ended = self.servers.sweep();
        if !ended.is_empty() {
            // Their counters go with them.
            self.measure_requests().await?;
        }
        for (server, path) in ended {
            if runtime.delete_server(&path).await? {
                self.servers.forget(&server);
            }
        }
        Ok(())
    }
}

async fn ended(process: &mut Option<Process>) -> String {
    match process {
        Some(process) => process.ended().await,
        None => std::future::pending().await,
    }
}
