//! Names every old path that the public crates keep as a deprecated alias.
//!
//! The test is that this file compiles; nothing in it runs.

#![allow(dead_code, deprecated, unused_imports)]

use std::time::Duration;

fn proto() {
    use tepui_proto::{json::Size, texts::readable, wire::check_weight};

    let _: fn() -> Size = Size::of_no_json;
}

fn model() {
    use tepui_model::{
        Resources, Role,
        agent::{Incompatible, Invalid::*},
        call::Invalid,
        digest::Head,
        expression::admit,
        framework::Invalid::*,
        operation::OfferOperation,
        resources::{MAX_PIECES, Reservation},
        secrets::{
            hide, hide_in_container, hide_in_executor, visible_container, visible_health_check,
        },
        text::{MAX_LIST, MAX_MESSAGE, MAX_NAME, begin, cut},
    };

    let _: Option<Head<'static>> = None;
    let _: fn(&OfferOperation) -> Option<String> = OfferOperation::fault;
    let _: fn(&Resources) -> usize = Resources::pieces;
    let _: fn(Role) -> Reservation = Reservation::fixed;
}

fn tls() {
    use tepui_tls::{Asked::*, Client};

    let _: fn(Client, String, String) -> Client = Client::showing;
}

fn operator_api() {
    use tepui_operator_api::{Api, Error, Result, Tls, is_of_the_past, taken};

    let _: fn(Api, Duration) -> Result<Api> = Api::patient;
    let _: fn(&Error) -> bool = Error::is_not_admitted;
    let _: fn(Tls, String, String) -> Tls = Tls::showing;
}

fn scheduler_api() {
    use tepui_scheduler_api::{
        Driver, Error, Result, Room, Tls,
        state::{Expect, Options, Variable, succeed},
        v1::scheduler::Call,
    };

    async fn ask(driver: &Driver, call: Call) -> Result<()> {
        let room: Room<'_> = driver.room().await?;
        room.ask(call).await
    }

    let _: fn(Options, Duration) -> Options = Options::patience;
    let _: fn(&Option<Variable>) -> Expect = Expect::what_was;
    let _: fn() -> Error = Error::of_newer_release;
    let _: fn(Tls, String, String) -> Tls = Tls::showing;
}

fn scheduler_machine() {
    use tepui_scheduler_machine::{
        CALLS,
        Calls::*,
        Delivery, EVENTS, Error,
        Incoming::*,
        Input::*,
        Link::*,
        NotOpened::*,
        Open, Outgoing, Output, Receipt, Session, Settings,
        leader::{Masters, WAIT},
    };

    let _: Output<()> = Output::default();
    let _: fn() -> Error = Error::of_newer_release;
    let _: fn(&Session<()>) -> bool = Session::reads;
    let _: fn(&Session<()>) -> bool = Session::takes_calls;
    let _: fn(&Masters) -> Option<&str> = Masters::dead;
    let _: fn(&mut Masters, &str) -> bool = Masters::follow;
    let _: fn(&mut Masters, &[String]) = Masters::learn;
    let _: fn(&mut Masters, bool) = Masters::next;
}

fn scheduler_machine_state() {
    use tepui_scheduler_machine::{
        Instant, Result,
        state::{
            Act::*, Client, Happened::*, Input::*, Lease, Lost, Output::*, Request, Try, after,
        },
    };

    let _: fn(&mut Lease, Instant, Instant, &Result<()>) = Lease::renewed;
    let _: fn(&mut Client, u64, &[String]) = Client::learn;
    let _: fn(&mut Client, Instant) -> Request = Client::read;
    let _: fn(&mut Client, u64) = Client::saw;
    let _: fn(&mut Client, Instant) -> Request = Client::write;
}
