//! Leader election among several instances of a program.
//!
//! ```text
//! cargo run --example elect -- 127.0.0.1:5050,127.0.0.1:5150 one &
//! cargo run --example elect -- 127.0.0.1:5050,127.0.0.1:5150 two &
//! cargo run --example elect -- 127.0.0.1:5050,127.0.0.1:5150 three &
//! ```
//!
//! Each instance prints when it gains and loses leadership. The leader increments a counter
//! variable with compare-and-swap, so the output would reveal two concurrent leaders. Kill the
//! leader, and another instance continues from its last value.

use std::time::Duration;
use tepui_scheduler_api::{
    Result,
    state::{Elected, Expect, State, Written, elect},
};

/// Lease TTL: the time until another instance takes over from a crashed leader.
const TTL: Duration = Duration::from_secs(3);

#[tokio::main]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let masters = arguments.next().unwrap_or_else(|| "127.0.0.1:5050".into());
    let name = arguments
        .next()
        .unwrap_or_else(|| std::process::id().to_string());
    let state = State::new(masters.split(','))?;
    loop {
        println!("{name} is a candidate");
        let elected = elect(&state, "example/leader", name.clone(), TTL).await?;
        println!("{name} became leader with token {}", elected.token());
        tokio::select! {
            result = increment_while_leader(&state, &name, &elected) => result?,
            () = elected.lost() => {}
        }
        println!("{name} lost leadership");
    }
}

/// Increments the counter until this instance loses leadership.
async fn increment_while_leader(state: &State, name: &str, elected: &Elected) -> Result<()> {
    while elected.is_leader() {
        let count = state.get("example/count").await?;
        let next = match &count {
            Some(variable) => parse_counter(&variable.value) + 1,
            None => 1,
        };
        let expect = Expect::from_read(&count);
        match state.set("example/count", next.to_string(), expect).await? {
            Written::Done(_) => println!("{name} counts {next}"),
            // The other writer is a former leader that had not yet noticed its loss of leadership.
            Written::Conflict(_) => println!("{name} had a write conflict"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

fn parse_counter(value: &[u8]) -> u64 {
    let text = std::str::from_utf8(value).ok();
    text.and_then(|it| it.parse().ok()).unwrap_or_default()
}
