//! `tepui events`: what happened, for seven days back.

use crate::{
    Context, time_format,
    lists::{
        Listing,
        columns::{EVENTS, plain},
        live::{Change, Live, Rows},
        pages::{Pages, Question},
    },
    output::{self, Look},
    exit_code::Kind,
};
use anyhow::Result;
use serde_json::Value;
use std::process::ExitCode;
use tepui_operator_api::text;

/// Events that are shown unless more are asked for.
const NEWEST: usize = 50;

/// Options of `tepui event`.
#[derive(Debug, clap::Args)]
pub(crate) struct Noun {
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

/// What can be done with events.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Verb {
    /// Say what happened, as far as seven days back
    #[command(visible_alias = "ls")]
    List(Options),
}

/// Options of `tepui events` and `tepui event list`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Only from then on: 03:10, "2026-12-22 03:10", or 2h for the last two hours
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Only until then
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Go on with what happens from now on
    #[arg(short, long)]
    follow: bool,
    #[command(flatten)]
    listing: Listing,
}

/// Prints events, the newest last.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    let listing = &options.listing;
    let follow = options.follow || listing.watch;
    let mut question = listing.question(&EVENTS, true, context.json);
    let now = time_format::now();
    for (name, time) in [("from", &options.from), ("to", &options.to)] {
        if let Some(time) = time {
            let at = moment(time, now).map_err(|it| Kind::Usage.error(format!("--{name} {it}")))?;
            question.more.push((name, at.to_string()));
        }
    }
    let most = match (listing.limit, &options.from) {
        (Some(limit), _) => limit,
        (None, Some(_)) => usize::MAX,
        (None, None) => NEWEST,
    };
    if follow {
        return watch(context, listing, question, most).await;
    }
    let mut pages = Pages::new(context.api()?, question);
    let mut events = Vec::new();
    while events.len() < most {
        let rows = pages.next(most - events.len()).await?;
        if rows.is_empty() {
            break;
        }
        events.extend(rows);
    }
    // As in a log.
    events.reverse();
    match (context.json, listing.quiet) {
        (_, true) => {
            let ids = events.iter().map(|it| text(it, EVENTS.id).to_owned());
            output::lines(&ids.collect::<Vec<_>>())?;
        }
        (true, false) => output::print(context, &events, &[])?,
        (false, false) if events.is_empty() && output::tell_empty(&listing.none(&EVENTS, true)) => {
        }
        (false, false) => {
            let (headings, cells) = listing.cells(&EVENTS, &events);
            output::lines(&output::table(&Look::of_stdout(), headings, cells))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A time, or how long ago.
fn moment(text: &str, now: f64) -> Result<f64, String> {
    if let Ok(ago) = time_format::duration(text) {
        return Ok(now - ago.as_secs_f64());
    }
    let at = time_format::read(text, now)?;
    // The next 22:00 has not happened yet.
    Ok(if at > now { at - 86_400.0 } else { at })
}

/// Prints events as they come, one a line.
async fn watch(
    context: &Context,
    listing: &Listing,
    question: Question,
    most: usize,
) -> Result<ExitCode> {
    let mut live = Live::of(context.api()?, &question);
    let mut rows = Rows::default();
    let mut first = true;
    loop {
        let event = live.next().await?;
        let mut news: Vec<Value> = rows
            .take(event)
            .into_iter()
            .filter_map(|it| match it {
                Change::Set(row) => Some(row),
                // It has only left the page.
                Change::Gone(_) => None,
            })
            .collect();
        if std::mem::take(&mut first) {
            news.truncate(most);
        }
        for event in news.iter().rev() {
            if context.json {
                output::line(format_args!("{event}"))?;
                continue;
            }
            let cells: Vec<String> = match &listing.columns {
                Some(names) => names.split(',').map(|it| plain(event, it.trim())).collect(),
                None => EVENTS.columns.iter().map(|it| (it.show)(event)).collect(),
            };
            let cells: Vec<String> = cells.into_iter().filter(|it| !it.is_empty()).collect();
            output::line(format_args!("{}", cells.join("  ")))?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_lie_in_the_past() {
        let now = 1_766_428_000.0;
        assert_eq!(moment("2h", now), Ok(now - 7200.0));
        assert_eq!(moment("2025-12-22T18:00:00Z", now), Ok(now - 1600.0));
        assert!(moment("23:59", now).is_ok_and(|it| it <= now && it > now - 86_400.0));
        assert!(moment("soon", now).is_err());
    }
}
