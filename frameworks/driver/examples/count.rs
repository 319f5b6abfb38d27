//! The smallest scheduler: it counts what it is asked to, and nobody hears of a number that is lost.
//!
//! ```text
//! cargo run -p tepui-driver --example count -- 127.0.0.1:5050 8081 &
//! cargo run -p tepui-driver --example count -- 127.0.0.1:5050 8082 &
//! curl -X POST 127.0.0.1:8081
//! ```
//!
//! Any of them answers, whoever leads. Kill the one that does: the other one counts on.

use axum::{Router, extract::Request, response::Response};
use http::{HeaderName, Method, StatusCode};
use std::{net::Ipv4Addr, sync::Arc};
use tepui_driver::{
    Options,
    api::{self, Doors},
    machine::{BadRow, Input, Instant, Moment, Output, Room, Row, Scheduler, Write, wire},
};
use tepui_server::{
    auth::Authority,
    listener::{Listener, Stop},
    reload::Live,
    respond,
};

#[derive(Debug)]
struct Counter {
    count: u64,
    room: Room,
}

impl Scheduler for Counter {
    type Settings = ();
    type Ask = ();
    type Reply = u64;
    type Note = u64;
    type View = u64;

    fn birth((): (), rows: Vec<Row>, _: Moment, _: u64) -> Result<Counter, BadRow> {
        let room = Room::new(1 << 20, &rows);
        let Some(row) = rows.into_iter().next() else {
            return Ok(Counter { count: 0, room });
        };
        let count = std::str::from_utf8(&row.value).ok();
        let count = count.and_then(|it| it.parse().ok()).ok_or_else(|| BadRow {
            name: row.name,
            problem: "it is no number".to_owned(),
        });
        count.map(|count| Counter { count, room })
    }

    fn step(&mut self, _: Moment, input: Input<()>) -> Output<u64, u64> {
        let mut output = Output::default();
        if let Input::Ask(ticket, ()) = input {
            self.count += 1;
            output.write.push(Write::Put(Row {
                name: "count".to_owned(),
                value: self.count.to_string().into(),
            }));
            output.reply.push((ticket, self.count));
            output.tell.push(self.count);
        }
        output
    }

    fn next_deadline(&self) -> Option<Instant> {
        None
    }

    fn framework(&self) -> wire::FrameworkInfo {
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

    fn room(&mut self) -> &mut Room {
        &mut self.room
    }
}

/// POST counts, GET reads, DELETE has the leader make way.
async fn answer(doors: &Doors<Counter>, request: Request) -> Response {
    let handle = doors.handle();
    match *request.method() {
        Method::POST => match handle.ask(()).await {
            Ok(count) => respond::text(StatusCode::OK, format!("{count}\n")),
            Err(error) => respond::text(error.status(), format!("{error}\n")),
        },
        Method::DELETE => {
            handle.resign();
            respond::empty(StatusCode::NO_CONTENT)
        }
        _ => {
            let count = handle.view().unwrap_or_default();
            let leader = handle.leader().unwrap_or_default();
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
    let handle = tepui_driver::start::<Counter>(Options {
        masters: masters.split(',').map(str::to_owned).collect(),
        credentials: None,
        tls: None,
        folder: "example-count".to_owned(),
        url: format!("http://{node}"),
        settings: (),
    })?;
    let doors = Arc::new(Doors::new(
        handle.clone(),
        api::Settings {
            via: HeaderName::from_static("count-via"),
            node,
            authority: Live::fixed(Authority::open()),
            realm: "count".to_owned(),
            tls: None,
        },
    )?);
    let router = Router::new().fallback(move |request: Request| {
        let doors = doors.clone();
        async move {
            match doors.admit(request) {
                Ok(admitted) => {
                    let here = |_, request| answer(&doors, request);
                    doors.answer(admitted, here).await
                }
                Err(refusal) => *refusal,
            }
        }
    });
    let stop = Stop::new();
    let server = tokio::spawn(listener.serve(router, stop.clone()));
    tokio::signal::ctrl_c().await?;
    handle.stop().await;
    stop.stop();
    Ok(server.await?)
}
