//! Asks a master for rows, page by page.

use crate::exit_code::Kind;
use anyhow::{Context as _, Result, anyhow};
use serde_json::Value;
use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tepui_operator_api::{Api, Error, Response, StatusCode, is_of_the_past, list, taken};

/// Rows that a master gives at once, at most.
pub(crate) const PAGE: usize = 1000;
/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(30);

/// What is asked of a list.
#[derive(Debug, Clone, Default)]
pub(crate) struct Question {
    /// Below `/tepui/v1/`.
    pub(crate) path: &'static str,
    pub(crate) filter: String,
    pub(crate) sort: String,
    /// All when empty.
    pub(crate) columns: String,
    /// Parameters that this list alone has.
    pub(crate) more: Vec<(&'static str, String)>,
}

impl Question {
    /// The parameters that are not left to the master.
    pub(crate) fn query(&self) -> Vec<(&'static str, &str)> {
        let all = [
            ("where", self.filter.as_str()),
            ("sort", &self.sort),
            ("columns", &self.columns),
        ];
        let more = self.more.iter().map(|(name, it)| (*name, it.as_str()));
        let all = all.into_iter().chain(more);
        all.filter(|(_, it)| !it.is_empty()).collect()
    }

    /// All rows, of what cannot be many.
    pub(crate) async fn rows(self, api: &Api) -> Result<Vec<Value>> {
        let mut pages = Pages::new(api.clone(), self);
        let mut all = Vec::new();
        loop {
            let rows = pages.next(usize::MAX).await?;
            if rows.is_empty() {
                return Ok(all);
            }
            all.extend(rows);
        }
    }
}

/// The pages of a list, one after the other.
#[derive(Debug)]
pub(crate) struct Pages {
    api: Api,
    question: Question,
    /// `after` of the next page; nothing behind the last.
    next: Option<String>,
    /// Rows that the whole list has.
    pub(crate) matched: usize,
}

impl Pages {
    pub(crate) fn new(api: Api, question: Question) -> Pages {
        Pages {
            api,
            question,
            next: Some(String::new()),
            matched: 0,
        }
    }

    /// The next rows, `most` of them at most; none at the end.
    pub(crate) async fn next(&mut self, most: usize) -> Result<Vec<Value>> {
        let Some(after) = self.next.take() else {
            return Ok(Vec::new());
        };
        let limit = most.min(PAGE).to_string();
        let mut query = self.question.query();
        query.push(("limit", &limit));
        if !after.is_empty() {
            query.push(("after", &after));
        }
        let answer = get(&self.api, self.question.path, &query).await?;
        self.next = answer["next"].as_str().map(str::to_owned);
        // What the first page says holds for all: later ones count what came meanwhile, too.
        if after.is_empty() {
            let matched = answer["matched"].as_u64().unwrap_or_default();
            self.matched = usize::try_from(matched).unwrap_or(usize::MAX);
        }
        Ok(list(answer, "rows")?)
    }
}

/// Asks one of the calls of docs/web-api.md.
///
/// # Errors
/// As [`checked`], and where no master answers.
pub(crate) async fn get(api: &Api, path: &str, query: &[(&str, &str)]) -> Result<Value> {
    let path = format!("/tepui/v1/{path}");
    let answer = api.read(&path, query, "application/json", PATIENCE).await?;
    let answer = checked(answer, &path).await?.text().await?;
    serde_json::from_str(&answer).with_context(|| format!("{path} did not answer JSON"))
}

/// Says once that an answer is of the past.
///
/// # Errors
/// The master cannot make sense of the question, or it is of a release that does not know it.
pub(crate) async fn checked(answer: Response, path: &str) -> Result<Response> {
    static SAID: AtomicBool = AtomicBool::new(false);
    if is_of_the_past(&answer) && !SAID.swap(true, Relaxed) {
        eprintln!("tepui: no master leads: this is what one of them knew before");
    }
    taken(answer).await.map_err(|error| match error {
        Error::Refused { status, said } if status == StatusCode::BAD_REQUEST => {
            Kind::Usage.error(said)
        }
        Error::Refused { status, said } if status == StatusCode::NOT_FOUND => {
            match said.contains("nothing at this path") {
                true => anyhow!("this master has no {path}: it is of an older release"),
                false => Kind::NotFound.error(said),
            }
        }
        other => other.into(),
    })
}

/// A value as conditions take it, whatever is in it.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
