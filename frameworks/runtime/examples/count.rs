//! A minimal scheduler: a highly available counter that never returns a value before it is durable.
//!
//! ```text
//! cargo run -p tepui-framework-runtime --example count -- 127.0.0.1:5050 8081 &
//! cargo run -p tepui-framework-runtime --example count -- 127.0.0.1:5050 8082 &
//! curl -X POST 127.0.0.1:8081
//! ```
//!
//! Either process accepts requests, whichever is the leader. Kill the leader, and the other one
//! continues the count.

use axum::{Router, extract::Request, response::Response};
use http::{HeaderName, Method, StatusCode};
use std::{net::Ipv4Addr, sync::Arc};
use tepui_framework_runtime::{
    RuntimeOptions,
    api::{self, SchedulerApi},
    machine::{
        Instant, InvalidRecord, Now, RecordWrite, Scheduler, SchedulerInput, SchedulerOutput,
        StorageQuota, StoredRecord, wire,
    },
};
use tepui_service::{
    auth::BasicAuthenticator,
    http::{
        listener::{Listener, ShutdownSignal},
        respond,
    },
    reload::Reloadable,
};

#[derive(Debug)]
struct Counter {
    count: u64,
    quota: StorageQuota,
}

impl Scheduler for Counter {
    type Settings = ();
    type Command = ();
    type Reply = u64;
    type Event = u64;
    type View = u64;

    fn recover(
        (): (),
        records: Vec<StoredRecord>,
        _: Now,
        _: u64,
    ) -> Result<Counter, InvalidRecord> {
        let quota = StorageQuota::new(1 << 20, &records);
        let Some(record) = records.into_iter().next() else {
            return Ok(Counter { count: 0, quota });
        };
        let count = std::str::from_utf8(&record.value).ok();
        let count = count
            .and_then(|it| it.parse().ok())
            .ok_or_else(|| InvalidRecord {
                name: record.name,
                reason: "expected a number".to_owned(),
            });
        count.map(|count| Counter { count, quota })
    }

    fn step(&mut self, _: Now, input: SchedulerInput<()>) -> SchedulerOutput<u64, u64> {
        let mut output = SchedulerOutput::default();
        if let SchedulerInput::Command(request_id, ()) = input {
            self.count += 1;
            output.writes.push(RecordWrite::Put(StoredRecord {
                name: "count".to_owned(),
                value: self.count.to_string().into(),
            }));
            output.replies.push((request_id, self.count));
            output.events.push(self.count);
        }
        output
    }

    fn next_deadline(&self) -> Option<Instant> {
        None
    }

    fn framework_info(&self) -> wire::FrameworkInfo {
        wire::FrameworkInfo {
            user: "root".to_owned(),
            name: "count".to_owned(),
            failover_timeout: Some(60.0),
            ..wire::FrameworkInfo::default()
        }
    }

    fn view(&self) -> u64 {
        self.count
    }

    fn storage_quota(&mut self) -> &mut StorageQuota {
        &mut self.quota
    }
}

/// POST increments the counter, GET reads it, and DELETE makes the leader resign.
async fn handle_request(api: &SchedulerApi<Counter>, request: Request) -> Response {
    let handle = api.handle();
    match *request.method() {
        Method::POST => match handle.execute(()).await {
            Ok(count) => respond::text(StatusCode::OK, format!("{count}\n")),
            Err(error) => respond::text(error.status(), format!("{error}\n")),
        },
        Method::DELETE => {
            handle.resign();
            respond::empty(StatusCode::NO_CONTENT)
        }
        _ => {
            let count = handle.view().unwrap_or_default();
            let leader = handle.leader_url().unwrap_or_default();
            respond::text(StatusCode::OK, format!("{count} {leader}\n"))
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let masters = arguments.next().unwrap_or_else(|| "127.0.0.1:5050".into());
    let port = arguments
        .next()
        .and_then(|it| it.parse().ok())
        .unwrap_or(8081);
    let listener = Listener::bind((Ipv4Addr::LOCALHOST, port).into()).await?;
    let node = listener.address().to_string();
    let handle = tepui_framework_runtime::start::<Counter>(RuntimeOptions {
        masters: masters.split(',').map(str::to_owned).collect(),
        credentials: None,
        tls: None,
        key_prefix: "example-count".to_owned(),
        url: format!("http://{node}"),
        settings: (),
    })?;
    let api = Arc::new(SchedulerApi::new(
        handle.clone(),
        api::ApiSettings {
            via_header: HeaderName::from_static("count-via"),
            node,
            authority: Reloadable::fixed(BasicAuthenticator::disabled()),
            realm: "count".to_owned(),
            tls: None,
        },
    )?);
    let router = Router::new().fallback(move |request: Request| {
        let api = api.clone();
        async move {
            match api.authenticate(request) {
                Ok(authenticated) => {
                    let local_handler = |_, request| handle_request(&api, request);
                    api.dispatch(authenticated, local_handler).await
                }
                Err(rejection) => *rejection,
            }
        }
    });
    let stop = ShutdownSignal::new();
    let server = tokio::spawn(listener.serve(router, stop.clone()));
    tokio::signal::ctrl_c().await?;
    handle.stop().await;
    stop.stop();
    Ok(server.await?)
}
