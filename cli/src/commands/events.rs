//! `tepui events`: lists the cluster events of the last seven days.

use crate::{
    Context,
    exit_code::FailureKind,
    lists::{
        ListOptions,
        columns::{EVENTS, format_field},
        live::{ListSubscription, LivePage, RowChange},
        pages::{ListQuery, Paginator},
    },
    output::{self, TableStyle},
    time_format,
};
use anyhow::Result;
use serde_json::Value;
use std::process::ExitCode;
use tepui_operator_api::text;

/// Number of events shown when neither `--limit` nor `--from` is given.
const DEFAULT_EVENT_LIMIT: usize = 50;

/// Options of `tepui event`.
#[derive(Debug, clap::Args)]
pub(crate) struct EventOptions {
    #[command(subcommand)]
    pub(crate) verb: EventCommand,
}

/// Subcommands of `tepui event`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum EventCommand {
    /// List cluster events of the last seven days
    #[command(visible_alias = "ls")]
    List(EventListOptions),
}

/// Options of `tepui events` and `tepui event list`.
#[derive(Debug, clap::Args)]
pub(crate) struct EventListOptions {
    /// Show events since this time: 03:10, "2026-12-22 03:10", or 2h for the last two hours
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Show events up to this time
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Stream new events as they occur
    #[arg(short, long)]
    follow: bool,
    #[command(flatten)]
    listing: ListOptions,
}

/// Prints events, oldest first.
pub(crate) async fn run(context: &Context, options: EventListOptions) -> Result<ExitCode> {
    let listing = &options.listing;
    let follow = options.follow || listing.watch;
    let mut query = listing.to_query(&EVENTS, true, context.json);
    let now = time_format::now();
    for (name, time) in [("from", &options.from), ("to", &options.to)] {
        if let Some(time) = time {
            let at = parse_past_time(time, now)
                .map_err(|it| FailureKind::Usage.error(format!("--{name} {it}")))?;
            query.extra_params.push((name, at.to_string()));
        }
    }
    let max_events = match (listing.limit, &options.from) {
        (Some(limit), _) => limit,
        (None, Some(_)) => usize::MAX,
        (None, None) => DEFAULT_EVENT_LIMIT,
    };
    if follow {
        return follow_events(context, listing, query, max_events).await;
    }
    let mut pages = Paginator::new(context.api()?, query);
    let mut events = Vec::new();
    while events.len() < max_events {
        let rows = pages.next_page(max_events - events.len()).await?;
        if rows.is_empty() {
            break;
        }
        events.extend(rows);
    }
    // The master returns the newest first; print in log order.
    events.reverse();
    match (context.json, listing.quiet) {
        (_, true) => {
            let ids = events.iter().map(|it| text(it, EVENTS.id_field).to_owned());
            output::print_lines(&ids.collect::<Vec<_>>())?;
        }
        (true, false) => output::print_table(context, &events, &[])?,
        (false, false)
            if events.is_empty() && output::report_empty(&listing.empty_message(&EVENTS, true)) => {
        }
        (false, false) => {
            let (headings, cells) = listing.table_cells(&EVENTS, &events);
            output::print_lines(&output::render_table(
                &TableStyle::for_stdout(),
                headings,
                cells,
            ))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Parses a time, or a duration meaning that long before `now`.
fn parse_past_time(input: &str, now: f64) -> Result<f64, String> {
    if let Ok(ago) = time_format::parse_duration(input) {
        return Ok(now - ago.as_secs_f64());
    }
    let at = time_format::parse_time(input, now)?;
    // A time of day such as 22:00 parses to its next occurrence; use the previous one.
    Ok(if at > now { at - 86_400.0 } else { at })
}

/// Streams events as they arrive, one per line.
async fn follow_events(
    context: &Context,
    listing: &ListOptions,
    query: ListQuery,
    max_events: usize,
) -> Result<ExitCode> {
    let mut live = ListSubscription::for_list(context.api()?, &query);
    let mut rows = LivePage::default();
    let mut is_first_batch = true;
    loop {
        let event = live.next().await?;
        let mut new_events: Vec<Value> = rows
            .apply(event)
            .into_iter()
            .filter_map(|it| match it {
                RowChange::Set(row) => Some(row),
                // The event only dropped off the watched page.
                RowChange::Removed(_) => None,
            })
            .collect();
        if std::mem::take(&mut is_first_batch) {
            new_events.truncate(max_events);
        }
        for event in new_events.iter().rev() {
            if context.json {
                output::print_line(format_args!("{event}"))?;
                continue;
            }
            let cells: Vec<String> = match &listing.columns {
                Some(names) => names
                    .split(',')
                    .map(|it| format_field(event, it.trim()))
                    .collect(),
                None => EVENTS.columns.iter().map(|it| (it.show)(event)).collect(),
            };
            let cells: Vec<String> = cells.into_iter().filter(|it| !it.is_empty()).collect();
            output::print_line(format_args!("{}", cells.join("  ")))?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_arguments_resolve_to_the_past() {
        let now = 1_766_428_000.0;
        assert_eq!(parse_past_time("2h", now), Ok(now - 7200.0));
        assert_eq!(
            parse_past_time("2025-12-22T18:00:00Z", now),
            Ok(now - 1600.0)
        );
        assert!(parse_past_time("23:59", now).is_ok_and(|it| it <= now && it > now - 86_400.0));
        assert!(parse_past_time("soon", now).is_err());
    }
}
