//! Decodes a scheduler's JSON into the types with which the scheduler writes it.

use anyhow::{Context as _, Result};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error as _},
};
use serde_json::Value;
use std::ops::Deref;

/// Decodes a response, or a part of one.
pub(crate) fn decode<T: DeserializeOwned>(json: &Value) -> Result<T> {
    T::deserialize(json).context(
        "cannot parse the scheduler's response; use the `tepui` of the scheduler's release",
    )
}

/// A decoded object together with its JSON. It serializes as that JSON, so `--json` keeps the keys
/// that `T` lacks.
#[derive(Default)]
pub(crate) struct WithJson<T> {
    pub(crate) decoded: T,
    pub(crate) json: Value,
}

impl<T> Deref for WithJson<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.decoded
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for WithJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        let decoded = T::deserialize(&json).map_err(D::Error::custom)?;
        Ok(WithJson { decoded, json })
    }
}

impl<T> Serialize for WithJson<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}

/// Returns a version in the API's format, for tests. Versions are ordered as their numbers.
#[cfg(test)]
pub(crate) fn version(number: i64) -> tepui_marathon::responses::Version {
    tepui_framework_machine::Timestamp(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tepui_chronos::responses::RunJson;
    use tepui_marathon::responses::{
        AppJson, AppListJson, DeploymentJson, QueueItemJson, QueueJson, SingleAppJson,
    };

    #[test]
    fn unknown_keys_and_states_are_accepted_and_kept() {
        let app = json!({"id": "/web", "cpus": 1, "cmd": null, "args": null, "container": null,
            "later": {"a": null}, "tasks": [{"state": "TASK_PAUSED", "checkResult": {"grpc": 1}}]});
        let decoded: WithJson<AppJson> = decode(&app).unwrap();
        assert_eq!(decoded.tasks()[0].state, "TASK_PAUSED");
        assert_eq!(json!(decoded), app);

        let deployment = json!({"currentActions": [{"action": "Promote", "pod": "/p"}]});
        let decoded: DeploymentJson = decode(&deployment).unwrap();
        let action = &decoded.current_actions[0];
        assert_eq!((action.kind(), action.service()), (None, "/p"));

        let run = json!({"status": "paused", "state": {"paused": {}}, "cause": {"webhook": "x"},
            "stop": "preempted", "waitsFor": {"kind": "approval", "by": "me"},
            "attempts": [{"taskId": "t", "last": {"state": "TASK_PAUSED"}}]});
        let decoded: WithJson<RunJson> = decode(&run).unwrap();
        assert_eq!(
            (&*decoded.status, &*decoded.attempts[0].task_id),
            ("paused", "t")
        );
        assert_eq!(json!(decoded), run);
    }

    #[test]
    fn responses_recorded_from_marathon_are_decoded() {
        let (mut tasks, mut queued, mut deployments) = (0, 0, 0);
        for line in include_str!("../../tests/golden/marathon-running.jsonl").lines() {
            let exchange: Value = serde_json::from_str(line).unwrap();
            let body = &exchange["json"];
            if body["app"].is_object() {
                let response: SingleAppJson<AppJson> = decode(body).expect(line);
                tasks += response.app.tasks().len();
            } else if body["queue"].is_array() {
                let response: QueueJson<Vec<QueueItemJson>> = decode(body).expect(line);
                queued += response.queue.iter().map(|item| item.count).sum::<u32>();
            } else if exchange["do"] == "GET /v2/deployments" && body.is_array() {
                deployments += decode::<Vec<DeploymentJson>>(body).expect(line).len();
            }
        }
        assert!(tasks > 0 && queued > 0 && deployments > 0);
    }

    #[test]
    fn another_kind_of_response_is_an_error() {
        let error = decode::<AppListJson<Vec<AppJson>>>(&json!({"jobs": []}))
            .err()
            .unwrap();
        assert!(format!("{error:#}").ends_with("missing field `apps`"));
    }
}
