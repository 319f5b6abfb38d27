//! Parses the rows of HAProxy's `show stat`.

use std::sync::Arc;

/// The counters of a backend or server since its worker started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Row {
    pub backend: Arc<str>,
    /// 0 for a backend.
    pub server_id: u32,
    pub queued: u64,
    pub in_flight: u64,
    /// The requests that have begun, or in TCP mode the connections.
    pub sessions: u64,
    /// The responses whose headers have arrived.
    pub responses: u64,
    pub responses_5xx: u64,
    /// It includes those that were retried.
    pub failed_connections: u64,
    /// The responses that were missing, late, invalid or cut off.
    pub failed_responses: u64,
    /// The responses that were cut off after their headers.
    pub aborted_responses: u64,
    /// The average time until the headers of the last 1,024 responses.
    pub response_ms: u64,
}

/// Parses the CSV format, whose columns have fixed positions. Other lines are skipped.
pub(crate) fn parse(text: &str) -> Vec<Row> {
    text.lines().filter_map(parse_row).collect()
}

fn parse_row(line: &str) -> Option<Row> {
    // The description of a failed check is quoted if it has a comma.
    let mut is_quoted = false;
    let fields = line.split(|it| {
        is_quoted ^= it == '"';
        it == ',' && !is_quoted
    });
    let fields = Vec::from_iter(fields.take(61));
    let number = |column: usize| fields.get(column).and_then(|it| it.parse().ok());
    let count = |column| number(column).unwrap_or(0_u64);
    Some(Row {
        backend: fields[0].into(),
        server_id: number(28)?.try_into().ok()?,
        queued: count(2),
        in_flight: count(4),
        sessions: count(7),
        // hrsp_1xx to hrsp_other.
        responses: (39..=44).map(count).sum(),
        responses_5xx: count(43),
        // econ, wretr and wredis.
        failed_connections: count(13) + count(15) + count(16),
        failed_responses: count(14),
        aborted_responses: count(50),
        response_ms: count(60),
    })
}
