//! Holds each team to its share of a scheduler's open requests, and reports all of its shares.

use axum::{
    body::{Body, HttpBody as _},
    response::Response,
};
use futures_util::StreamExt as _;
use http::request::Parts;
use serde_json::json;
use tepui_framework_machine::shares::reported_teams;
use tepui_service::{
    auth::{
        shares::{Pool, ShareReport, ShareUse, Slot, Slots},
        teams::Access,
    },
    http::{
        api_error::ApiError,
        body::HttpRejection,
        respond::{self, ResponseOptions},
    },
    observability::prometheus::encoder::{self, MetricType},
    tunnel,
};

/// The open requests and streams of the teams' members, on the scheduler's port and at the gateway.
#[derive(Debug)]
pub struct OpenRequests(Slots);

impl OpenRequests {
    /// The capacity is that of the gateway's tunnel, so that no team can fill it.
    pub(super) fn new(pool: Pool) -> OpenRequests {
        OpenRequests(Slots::new(pool, tunnel::MAX_REQUESTS.into()))
    }

    /// Counts a request of a team's member. Other clients are not limited.
    pub(super) fn admit(
        &self,
        access: &Access,
        principal: Option<&str>,
    ) -> Result<Option<Slot>, HttpRejection> {
        if access.visible_teams().is_none() {
            return Ok(None);
        }
        let slot = self.0.acquire(access.directory(), principal);
        Ok(Some(slot.map_err(ApiError::from)?))
    }

    /// Adds this pool to the state machine's report.
    pub fn add_to(&self, mut report: ShareReport, access: &Access) -> ShareReport {
        if let Some(directory) = access.directory() {
            for team in reported_teams(access) {
                report.add(team, self.0.share(team, directory.teams.len()));
            }
        }
        report
    }
}

/// Makes a streamed response keep its slot until it ends.
pub(super) fn holding(response: Response, slot: Option<Slot>) -> Response {
    if slot.is_none() || response.body().size_hint().exact().is_some() {
        return response;
    }
    response.map(|body| {
        Body::from_stream(body.into_data_stream().inspect(move |_| {
            let _held = &slot;
        }))
    })
}

/// Responds to `/tepui/v1/shares`.
pub fn respond_with(report: &ShareReport, parts: &Parts) -> Response {
    match respond::check_method(&parts.method, "GET") {
        Ok(()) => ResponseOptions::from_request(parts).json(json!(report).to_string()),
        Err(rejection) => *rejection,
    }
}

/// Returns a report as Prometheus gauges.
pub fn prometheus_text(report: &ShareReport) -> String {
    let mut text = String::new();
    let mut write = |name: &str, value_of: fn(&ShareUse) -> u64| {
        encoder::write_header(&mut text, name, MetricType::Gauge, None);
        for share in &report.shares {
            let labels = [("team", &*share.team), ("pool", &*share.pool)];
            encoder::write_sample(&mut text, name, &labels, value_of(share) as f64);
        }
    };
    if !report.shares.is_empty() {
        write("tepui_team_share_used", |share| share.used);
        write("tepui_team_share_limit", |share| share.limit);
    }
    text
}
