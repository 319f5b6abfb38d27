//! `replay`: drives the allocator in isolation from JSON lines, so that implementations can be
//! compared.
//!
//! Each line is one operation ([`operation`]). A malformed or invalid line produces
//! `{"error":...,"line":n}` and has no effect ([`session`]). A `cycle` operation immediately
//! produces one line with its allocations, so that a client on a pipe can decide which to use.

mod operation;
mod session;

use anyhow::{Context, Result};
use serde::Serialize;
use session::ReplaySession;
use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    path::PathBuf,
};
use tepui_allocator::AgentOrder;

/// Maximum line length. An agent with the maximum number of ranges needs a tenth of it.
const MAX_LINE_BYTES: u64 = 4 << 20;

/// Options of `tepui-bench replay`.
#[derive(Debug, clap::Args)]
pub(crate) struct ReplayOptions {
    /// File of operations, one JSON object per line; `-` for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Order in which an allocation cycle visits agents
    #[arg(long, value_enum, default_value_t = AgentOrderArg::Hashed)]
    agent_order: AgentOrderArg,
    /// Seed for the hashed agent order
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum AgentOrderArg {
    /// Shuffled for each cycle
    Hashed,
    /// Ascending by ID, compared as strings
    Id,
}

/// The response to a rejected line.
#[derive(Debug, Serialize)]
struct ErrorLine<'a> {
    error: &'a str,
    line: u64,
}

/// Replays operations until the end of the input.
///
/// # Errors
/// Fails if the input cannot be read or the output cannot be written. A broken pipe is not an
/// error.
pub(crate) fn run(options: &ReplayOptions) -> Result<()> {
    let order = match options.agent_order {
        AgentOrderArg::Hashed => AgentOrder::Hashed,
        AgentOrderArg::Id => AgentOrder::Id,
    };
    let session = ReplaySession::new(order, options.seed);
    let name = options.file.display();
    let out = BufWriter::new(io::stdout().lock());
    let result = if options.file.as_os_str() == "-" {
        replay(io::stdin().lock(), out, session)
    } else {
        let file = File::open(&options.file).with_context(|| format!("cannot open {name}"))?;
        replay(BufReader::new(file), out, session)
    };
    match result {
        // The reader has closed the pipe.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result.with_context(|| format!("cannot replay {name}")),
    }
}

fn replay(
    mut input: impl BufRead,
    mut out: impl Write,
    mut session: ReplaySession,
) -> io::Result<()> {
    let mut line_number = 0;
    let mut line = Vec::new();
    loop {
        line.clear();
        let bytes_read = (&mut input)
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', &mut line)?;
        if bytes_read == 0 {
            return out.flush();
        }
        line_number += 1;
        let is_complete = line.last() == Some(&b'\n') || (bytes_read as u64) < MAX_LINE_BYTES;
        let response = if is_complete {
            process_line(&mut session, &line)
        } else {
            input.skip_until(b'\n')?;
            Err(format!("the line is longer than {MAX_LINE_BYTES} bytes"))
        };
        match response {
            Ok(None) => continue,
            Ok(Some(response)) => serde_json::to_writer(&mut out, &response)?,
            Err(error) => serde_json::to_writer(
                &mut out,
                &ErrorLine {
                    error: &error,
                    line: line_number,
                },
            )?,
        }
        out.write_all(b"\n")?;
        // The client may be waiting for this response.
        out.flush()?;
    }
}

fn process_line(
    session: &mut ReplaySession,
    line: &[u8],
) -> Result<Option<session::CycleResponse>, String> {
    if line.trim_ascii().is_empty() {
        return Ok(None);
    }
    let text = std::str::from_utf8(line).map_err(|_| "the line is not valid UTF-8".to_owned())?;
    session.apply(operation::parse_operation(text)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{prelude::*, sample::select};

    fn run(lines: &[String]) -> Vec<String> {
        let mut out = Vec::new();
        let session = ReplaySession::new(AgentOrder::Id, 1);
        replay(lines.join("\n").as_bytes(), &mut out, session).unwrap();
        let text = String::from_utf8(out).unwrap();
        text.lines().map(str::to_owned).collect()
    }

    fn replay_lines(lines: &[&str]) -> Vec<String> {
        let owned: Vec<String> = lines.iter().map(|it| (*it).to_owned()).collect();
        run(&owned)
    }

    #[test]
    fn invalid_lines_are_rejected_with_the_cause() {
        let deep = vec!["r"; 500].join("/");
        let ranges: Vec<String> = (0..20_000).map(|it| format!("{0}-{0}", it * 2)).collect();
        let ranges = ranges.join(",");
        for (line, expected) in [
            ("{", "invalid JSON: EOF while parsing an object at column 1"),
            ("[]", "expected an object"),
            ("{}", "op is missing"),
            (r#"{"op":"dance"}"#, "agent, remove_agent"),
            (r#"{"op":1}"#, "op is 1"),
            (r#"{"op":"agent","id":"a"}"#, "resources is missing"),
            (r#"{"op":"agent","id":"","resources":{}}"#, "id"),
            (r#"{"op":"agent","id":"a/../b","resources":{}}"#, "id"),
            (r#"{"op":"agent","id":7,"resources":{}}"#, "id is 7"),
            (
                r#"{"op":"agent","id":"a","resources":{"cpus":-1}}"#,
                "at least 0",
            ),
            (
                r#"{"op":"agent","id":"a","resources":{"cpus":1e18}}"#,
                "at most 1e12",
            ),
            (
                r#"{"op":"agent","id":"a","resources":{"cpus":1e999}}"#,
                "out of range",
            ),
            (
                r#"{"op":"agent","id":"a","resources":{"cpus":NaN}}"#,
                "expected value",
            ),
            (
                r#"{"op":"agent","id":"a","resources":{"cpus":"NaN"}}"#,
                "finite",
            ),
            (
                r#"{"op":"agent","id":"a","resources":{"cpus":true}}"#,
                "a number",
            ),
            (r#"{"op":"agent","id":"a","resources":{"a;mem":1}}"#, "name"),
            (
                r#"{"op":"agent","id":"a","resources":{"ports":"[5-1]"}}"#,
                "before it begins",
            ),
            (
                r#"{"op":"agent","id":"a","resources":{"ports":"[1-"}}"#,
                "missing ']'",
            ),
            (
                r#"{"op":"agent","id":"a","resources":{},"size":1}"#,
                "no field \"size\"",
            ),
            (
                r#"{"op":"framework","id":"f","roles":[]}"#,
                "roles is empty",
            ),
            (r#"{"op":"framework","id":"f","roles":["a","a"]}"#, "twice"),
            (
                r#"{"op":"framework","id":"f","roles":["/a"]}"#,
                "starts with '/'",
            ),
            (
                r#"{"op":"framework","id":"f","capabilities":["FLY"]}"#,
                "FLY",
            ),
            (r#"{"op":"weight","role":"a","weight":0}"#, "0.000001"),
            (r#"{"op":"weight","role":"a","weight":-3}"#, "0.000001"),
            (r#"{"op":"weight","role":"a","weight":1e18}"#, "0.000001"),
            (r#"{"op":"quota","role":"*","guarantees":{}}"#, "'*'"),
            (
                r#"{"op":"quota","role":"a","guarantees":{"cpus":-1}}"#,
                "at least 0",
            ),
            (
                r#"{"op":"quota","role":"a","guarantees":{"cpus":2},"limits":{"cpus":1}}"#,
                "limit",
            ),
            (
                r#"{"op":"quota","role":"a","guarantees":{"ports":"[1-2]"}}"#,
                "a number",
            ),
            (r#"{"op":"cycle","advance_s":-1}"#, "advance_s"),
            (r#"{"op":"cycle","advance_s":1e18}"#, "advance_s"),
            (
                r#"{"op":"suppress","framework":"f","role":"a"}"#,
                "no framework \"f\"",
            ),
            (r#"{"op":"remove_agent","id":"a"}"#, "no agent \"a\""),
            (
                r#"{"op":"decline","agent":"a","framework":"f","role":"r"}"#,
                "no agent \"a\"",
            ),
            (
                &format!(r#"{{"op":"agent","id":"a","resources":{{"ports":"[{ranges}]"}}}}"#),
                "more than 10000 ranges",
            ),
            (
                &format!(r#"{{"op":"framework","id":"f","roles":["{deep}/"]}}"#),
                "ends with",
            ),
        ] {
            let responses = replay_lines(&[line, r#"{"op":"cycle"}"#]);
            assert_eq!(responses.len(), 2, "{line}: {responses:?}");
            let excerpt: String = line.chars().take(200).collect();
            assert!(
                responses[0].starts_with("{\"error\":"),
                "{excerpt}: {}",
                responses[0]
            );
            let unquoted = responses[0].replace("\\\"", "\"");
            assert!(unquoted.contains(expected), "{excerpt}: {}", responses[0]);
            assert!(responses[0].ends_with(",\"line\":1}"), "{}", responses[0]);
            assert_eq!(responses[1], r#"{"cycle":1,"allotments":[]}"#);
        }
    }

    #[test]
    fn accepts_deep_roles_and_thousands_of_ranges() {
        let deep = vec!["r"; 500].join("/");
        let ranges: Vec<String> = (0..5_000).map(|it| format!("{0}-{0}", it * 2)).collect();
        let ranges = ranges.join(",");
        let responses = replay_lines(&[
            &format!(r#"{{"op":"framework","id":"f","roles":["{deep}"]}}"#),
            &format!(r#"{{"op":"weight","role":"{deep}","weight":2.5}}"#),
            &format!(r#"{{"op":"agent","id":"a","resources":{{"cpus":1,"ports":"[{ranges}]"}}}}"#),
            r#"{"op":"cycle"}"#,
        ]);
        assert_eq!(responses.len(), 1, "{responses:?}");
        assert!(
            responses[0].contains("\"cpus\":1,\"ports\":\"[0-0,2-2,"),
            "{}",
            responses[0]
        );
    }

    #[test]
    fn nested_quotas_must_fit_their_parent() {
        let responses = replay_lines(&[
            r#"{"op":"quota","role":"a","guarantees":{"cpus":4},"limits":{"cpus":8}}"#,
            r#"{"op":"quota","role":"a/b","guarantees":{"cpus":3}}"#,
            r#"{"op":"quota","role":"a/c","guarantees":{"cpus":2}}"#,
            r#"{"op":"quota","role":"a/c","limits":{"cpus":9}}"#,
            r#"{"op":"quota","role":"a","guarantees":{"cpus":2}}"#,
            r#"{"op":"quota","role":"a/b"}"#,
            r#"{"op":"quota","role":"a","guarantees":{"cpus":2}}"#,
        ]);
        assert_eq!(responses.len(), 3, "{responses:?}");
        for (response, line) in responses.iter().zip([3, 4, 5]) {
            let end = format!(",\"line\":{line}}}");
            assert!(response.ends_with(&end), "{response}");
        }
    }

    #[test]
    fn overlong_line_is_rejected_and_skipped() {
        let long = "x".repeat(MAX_LINE_BYTES as usize + 10);
        let responses = replay_lines(&[&long, r#"{"op":"cycle"}"#]);
        assert!(responses[0].contains("longer than"), "{}", responses[0]);
        assert_eq!(responses[1], r#"{"cycle":1,"allotments":[]}"#);
    }

    /// Generates lines, about half of them invalid.
    fn any_line() -> impl Strategy<Value = String> {
        let agent = select(vec!["a1", "a2", "a3", "a/4"]);
        let framework = select(vec!["f1", "f2", "f3", ""]);
        let role = select(vec!["x", "y", "y/z", "*", "-"]);
        let amount = select(vec![
            "0",
            "1",
            "2.5",
            "4",
            "-1",
            "1e18",
            "\"[1-3]\"",
            "null",
        ]);
        let operation = 0..13_u8;
        (operation, agent, framework, role, amount).prop_map(
            |(operation, agent, framework, role, amount)| {
                let key_fields = format!(r#""agent":"{agent}","framework":"{framework}","role":"{role}""#);
                let resources_field = format!(r#""resources":{{"cpus":{amount}}}"#);
                match operation {
                    0 | 1 => format!(
                        r#"{{"op":"agent","id":"{agent}","resources":{{"cpus":{amount},"mem":64}}}}"#
                    ),
                    2 => format!(r#"{{"op":"remove_agent","id":"{agent}"}}"#),
                    3 | 4 => format!(r#"{{"op":"framework","id":"{framework}","roles":["{role}"]}}"#),
                    5 => format!(r#"{{"op":"remove_framework","id":"{framework}"}}"#),
                    6 => format!(r#"{{"op":"weight","role":"{role}","weight":{amount}}}"#),
                    7 => format!(
                        r#"{{"op":"quota","role":"{role}","guarantees":{{"cpus":{amount}}},"limits":{{"cpus":4}}}}"#
                    ),
                    8 => format!(r#"{{"op":"use",{key_fields},{resources_field}}}"#),
                    9 => format!(r#"{{"op":"decline",{key_fields},"refuse_s":{amount}}}"#),
                    10 => format!(r#"{{"op":"release",{key_fields},{resources_field}}}"#),
                    11 => format!(
                        r#"{{"op":"suppress","framework":"{framework}","role":"{role}"}}"#
                    ),
                    _ => r#"{"op":"cycle","advance_s":1}"#.to_owned(),
                }
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

        #[test]
        fn rejected_line_has_no_effect(
            lines in proptest::collection::vec(
                prop_oneof![2 => any_line(), 1 => Just(r#"{"op":"cycle"}"#.to_owned())], 1..60
            )
        ) {
            let responses = run(&lines);
            let (errors, cycles): (Vec<_>, Vec<_>) =
                responses.into_iter().partition(|it| it.starts_with("{\"error\""));
            let number = |it: &String| -> usize {
                let rest = it.rsplit(':').next().unwrap();
                rest.trim_end_matches('}').parse().unwrap()
            };
            let bad: Vec<usize> = errors.iter().map(number).collect();
            let good = lines.iter().zip(1..).filter(|(_, at)| !bad.contains(at));
            let good: Vec<String> = good.map(|(it, _)| it.clone()).collect();
            prop_assert_eq!(run(&good), cycles);
        }
    }
}
