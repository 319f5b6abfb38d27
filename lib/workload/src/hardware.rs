//! What a workload asks of an agent beyond CPUs, memory, disk and a number of GPUs, and how agents
//! describe that.

use crate::constraint::{AgentFields, Constraint, ConstraintOperator};
use serde::{
    Deserialize, Serialize,
    ser::{Error as _, SerializeMap},
};
use std::collections::BTreeMap;
use tepui_model::Scalar;

/// The scalar resource for whole cores. A task that has it also has their threads as `cpus`.
pub const CORES: &str = "cores";
/// The attribute with the number of CPUs in a core, if that is more than one.
pub const THREADS_ATTRIBUTE: &str = "threads_per_core";
/// The attribute with the [model](model_attribute) of an agent's GPUs.
pub const GPU_MODEL_ATTRIBUTE: &str = "gpu_model";
/// The attribute with the megabytes of an agent's smallest GPU.
pub const GPU_MEMORY_ATTRIBUTE: &str = "gpu_memory";

/// The most cores of one task.
pub const MAX_CORES: u32 = 1024;
const MAX_CUSTOM_RESOURCES: usize = 16;
/// The most [scalars](HardwareNeeds::scalars) of one task.
pub const MAX_SCALARS: usize = MAX_CUSTOM_RESOURCES + 1;
const MAX_NAME_BYTES: usize = 64;
const MAX_AMOUNT: f64 = 1e12;
/// The resources that have fields of their own.
const BUILT_IN: [&str; 6] = ["cpus", "mem", "disk", "gpus", "ports", CORES];

/// The fields `cores`, `gpuModel`, `gpuMemory` and `customResources` of a service or a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HardwareNeeds {
    /// The number of whole cores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cores: Option<u32>,
    /// Words of the GPUs' model, or several choices separated by `|`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpu_model: Option<String>,
    /// The least memory of each GPU, in megabytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpu_memory: Option<u32>,
    /// Amounts of the agents' other scalar resources.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub custom_resources: BTreeMap<String, f64>,
}

impl HardwareNeeds {
    /// Returns whether nothing is asked for.
    pub fn is_empty(&self) -> bool {
        *self == HardwareNeeds::default()
    }

    /// Adds the fields that are set to a definition.
    ///
    /// # Errors
    /// Those of the serializer.
    pub fn serialize_into<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        if self.is_empty() {
            return Ok(());
        }
        let fields = serde_json::to_value(self).map_err(M::Error::custom)?;
        let mut fields = fields.as_object().into_iter().flatten();
        fields.try_for_each(|(name, value)| map.serialize_entry(name, value))
    }

    /// Returns each invalid field of a workload with `gpus`, and why.
    pub fn problems(&self, gpus: u32) -> Vec<(&'static str, String)> {
        let mut problems = Vec::new();
        let mut check = |field, is_valid: bool, message: &str| {
            problems.extend((!is_valid).then(|| (field, message.to_owned())));
        };
        if let Some(cores) = self.cores {
            let message = format!("expected 1 to {MAX_CORES}");
            check("cores", (1..=MAX_CORES).contains(&cores), &message);
        }
        let needs_gpus = "needs a GPU; set gpus, or remove it";
        if let Some(model) = &self.gpu_model {
            let is_plain =
                |letter: char| letter.is_ascii_alphanumeric() || " _-.|".contains(letter);
            let is_valid = model.len() <= MAX_NAME_BYTES
                && model.chars().all(is_plain)
                && model
                    .split('|')
                    .all(|choice| words(choice).next().is_some());
            let message = format!(
                "expected words of a model's name, such as A100 or \"L4|T4\", of at most \
                 {MAX_NAME_BYTES} characters"
            );
            check("gpuModel", is_valid, &message);
            check("gpuModel", gpus > 0, needs_gpus);
        }
        check(
            "gpuMemory",
            self.gpu_memory.is_none() || gpus > 0,
            needs_gpus,
        );
        let message = format!("expected at most {MAX_CUSTOM_RESOURCES} resources");
        let is_short = self.custom_resources.len() <= MAX_CUSTOM_RESOURCES;
        check("customResources", is_short, &message);
        let custom = self.custom_resources.iter().take(MAX_CUSTOM_RESOURCES);
        let invalid = custom.filter_map(|(name, amount)| custom_resource_problem(name, *amount));
        problems.extend(invalid.map(|message| ("customResources", message)));
        problems
    }

    /// Returns the CPUs of a task that asks for `cpus`, on an agent without hyperthreads.
    pub fn cpus(&self, cpus: f64) -> f64 {
        self.cores.map_or(cpus, f64::from)
    }

    /// Returns the custom resources and the cores.
    pub fn scalars(&self) -> BTreeMap<String, Scalar> {
        let cores = self.cores.map(|count| (CORES.to_owned(), count.into()));
        let all = self.custom_resources.clone().into_iter().chain(cores);
        let exact = |(name, amount): (String, f64)| {
            let amount = Scalar::from_f64(&name, amount).unwrap_or(Scalar::MAX);
            (name, amount)
        };
        all.map(exact).collect()
    }

    /// Returns the constraints that select the agents with such GPUs.
    pub fn constraints(&self) -> impl Iterator<Item = Constraint> + use<> {
        let constraint = |field: &str, operator, value| Constraint {
            field: field.to_owned(),
            operator,
            value: Some(value),
        };
        let model = self.gpu_model.as_deref().map(|model| {
            constraint(
                GPU_MODEL_ATTRIBUTE,
                ConstraintOperator::HasWords,
                model.to_owned(),
            )
        });
        let memory = self.gpu_memory.map(|megabytes| {
            constraint(
                GPU_MEMORY_ATTRIBUTE,
                ConstraintOperator::AtLeast,
                megabytes.to_string(),
            )
        });
        model.into_iter().chain(memory)
    }
}

fn custom_resource_problem(name: &str, amount: f64) -> Option<String> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-./".contains(letter);
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.chars().all(is_plain) {
        Some(format!(
            "a name has 1 to {MAX_NAME_BYTES} letters, digits and any of \"_-./\""
        ))
    } else if BUILT_IN.contains(&name) {
        Some(format!("{name} has a field of its own; use that"))
    } else if !(0.001..=MAX_AMOUNT).contains(&amount) {
        Some(format!(
            "{name}: expected an amount from 0.001 to {MAX_AMOUNT}"
        ))
    } else {
        None
    }
}

/// Returns the CPUs that a task with `cores` takes on an agent: all their hyperthreads.
pub fn cpus_of_cores(cores: Scalar, agent: &AgentFields) -> Scalar {
    let threads = agent.get(THREADS_ATTRIBUTE);
    let threads: u8 = threads.and_then(|text| text.parse().ok()).unwrap_or(1);
    Scalar::from_millis(cores.as_millis().saturating_mul(threads.into()))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    parts.filter(|word| !word.is_empty())
}

/// Returns a GPU's product name as the text of an attribute: `NVIDIA-A100-SXM4-40GB`.
pub fn model_attribute(name: &str) -> String {
    words(name).collect::<Vec<_>>().join("-")
}

/// Returns whether `value` has all the words of one of the `choices`, which are separated by `|`. Case
/// is ignored.
pub(crate) fn has_words(value: &str, choices: &str) -> bool {
    let has = |word: &str| words(value).any(|own| own.eq_ignore_ascii_case(word));
    choices.split('|').any(|choice| words(choice).all(has))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::constraint::ConstraintTracker;
    use serde_json::json;

    fn needs(fields: serde_json::Value) -> HardwareNeeds {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_model_matches_by_whole_words_and_memory_by_size() {
        let attributes = [
            (
                GPU_MODEL_ATTRIBUTE,
                model_attribute("NVIDIA A100-SXM4 (40GB)"),
            ),
            (GPU_MEMORY_ATTRIBUTE, "40960".to_owned()),
        ];
        let agent = AgentFields {
            attributes: attributes
                .map(|(name, value)| (name.to_owned(), value))
                .into(),
            ..AgentFields::default()
        };
        for (fields, fits) in [
            (json!({"gpuModel": "a100"}), true),
            (json!({"gpuModel": "A100 40GB"}), true),
            (json!({"gpuModel": "H100|A100"}), true),
            (json!({"gpuModel": "A10"}), false),
            (json!({"gpuModel": "A100-80GB"}), false),
            (json!({"gpuMemory": 40960}), true),
            (json!({"gpuMemory": 40961}), false),
        ] {
            let constraints: Vec<_> = needs(fields.clone()).constraints().collect();
            let tracker = ConstraintTracker::new(&constraints).unwrap();
            assert_eq!(tracker.first_violated(&agent).is_none(), fits, "{fields}");
            assert!(tracker.first_violated(&AgentFields::default()).is_some());
        }
    }

    #[test]
    fn invalid_needs_name_their_field() {
        for (fields, gpus, field) in [
            (json!({"cores": 0}), 0, "cores"),
            (json!({"gpuModel": "A100"}), 0, "gpuModel"),
            (json!({"gpuModel": "A100|"}), 1, "gpuModel"),
            (json!({"gpuModel": ".*A100.*"}), 1, "gpuModel"),
            (json!({"gpuMemory": 1}), 0, "gpuMemory"),
            (json!({"customResources": {"mem": 1}}), 0, "customResources"),
            (json!({"customResources": {"a b": 1}}), 0, "customResources"),
            (json!({"customResources": {"a": 0}}), 0, "customResources"),
        ] {
            let problems = needs(fields.clone()).problems(gpus);
            let found: Vec<_> = problems.iter().map(|(field, _)| *field).collect();
            assert_eq!(found, [field], "{fields}");
        }
    }
}
