//! Makes a task run a submitted script, with the variables and the `srun` that it would have in Slurm.

use super::RunLaunch;
use crate::job::Submission;
use tepui_auth::teams::PERSON_LABEL;
use tepui_framework_machine::{files::upload_volume, gang::set_variable};
use tepui_model::wire::{self, Label, TaskInfo, container_info::Type};

const START: &str = include_str!("start.sh");
const SRUN: &str = include_str!("srun.sh");
/// What `%a` stands for outside an array, as in Slurm.
const NO_INDEX: u32 = 4_294_967_294;
/// The widest padding of a number in a file's name.
const MAX_WIDTH: usize = 10;

/// What identifies one task of a script.
struct Identity<'a> {
    submission: &'a Submission,
    /// The index in the job's array, and the script's number for it.
    index: Option<(u32, u32)>,
    user: &'a str,
    host: &'a str,
}

/// Returns the label by which the masters let the task run as a person's account.
pub(super) fn person_label(submission: &Submission) -> Option<Label> {
    submission.person.clone().map(|person| Label {
        key: PERSON_LABEL.to_owned(),
        value: Some(person),
    })
}

/// Turns a complete task into one that runs the script.
pub(super) fn prepare(task: &mut TaskInfo, launch: &RunLaunch<'_>, submission: &Submission) {
    let job = launch.job;
    // Other shells drop the functions that bash exports, such as `module`.
    let mut variables = job.environment.iter();
    let has_functions = variables.any(|variable| variable.name.starts_with("BASH_FUNC_"));
    let shell = if has_functions { "bash" } else { "sh" };
    let start = [shell, "-c", r#". "$MESOS_SANDBOX/.batch/start""#, "start"];
    let arguments = launch
        .overrides
        .arguments
        .as_ref()
        .unwrap_or(&job.arguments);
    let command = task.command.get_or_insert_default();
    (command.shell, command.value) = (Some(false), Some(format!("/bin/{shell}")));
    command.arguments = start.map(str::to_owned).into();
    command.arguments.extend_from_slice(arguments);
    for (name, value) in slurm_variables(launch, submission, launch.index) {
        set_variable(task, name, value);
    }
    let own = [
        (".batch/start", START),
        (".batch/bin/srun", SRUN),
        (".batch/script", &submission.script),
    ];
    let own = own.map(|(path, text)| upload_volume(path, true, text.to_owned().into()));
    let sent = submission.files.iter().map(|file| file.volume());
    let container = task.container.get_or_insert_with(|| wire::ContainerInfo {
        r#type: Type::Mesos as i32,
        ..wire::ContainerInfo::default()
    });
    // The files were checked at the submission.
    container.volumes.extend(sent.chain(own).flatten());
}

pub(super) fn slurm_variables(
    launch: &RunLaunch<'_>,
    submission: &Submission,
    index: Option<u32>,
) -> Vec<(&'static str, String)> {
    let job = launch.job;
    let index = index.filter(|_| job.array.is_some());
    let identity = Identity {
        submission,
        index: index.and_then(|index| Some((index, submission.number_of(index)?))),
        user: job.shown_user(),
        host: launch.offer.agent.display_name(),
    };
    let resources = job.resources(&launch.settings.defaults);
    let nodes = job.gang.map_or(1, |gang| gang.count);
    let tasks = u64::from(nodes) * u64::from(submission.tasks_per_node);
    let cpus = (resources.cpus as u32).max(1);
    let for_each_node = |count: u32| match nodes {
        1 => count.to_string(),
        _ => format!("{count}(x{nodes})"),
    };
    let output = identity.expand(&submission.output);
    let error = submission.error.as_deref();
    let error = error.map_or_else(|| output.clone(), |pattern| identity.expand(pattern));
    let mut variables = vec![
        ("SLURM_JOB_ID", identity.job_id().to_string()),
        ("SLURM_JOBID", identity.job_id().to_string()),
        ("SLURM_JOB_NAME", submission.name.clone()),
        ("SLURM_JOB_USER", identity.user.to_owned()),
        ("SLURM_SUBMIT_DIR", submission.submit_dir.clone()),
        ("SLURM_SUBMIT_HOST", submission.submit_host.clone()),
        ("SLURMD_NODENAME", identity.host.to_owned()),
        ("SLURM_JOB_NUM_NODES", nodes.to_string()),
        ("SLURM_NNODES", nodes.to_string()),
        ("SLURM_NTASKS", tasks.to_string()),
        ("SLURM_NPROCS", tasks.to_string()),
        (
            "SLURM_NTASKS_PER_NODE",
            submission.tasks_per_node.to_string(),
        ),
        (
            "SLURM_TASKS_PER_NODE",
            for_each_node(submission.tasks_per_node),
        ),
        ("SLURM_CPUS_ON_NODE", cpus.to_string()),
        ("SLURM_JOB_CPUS_PER_NODE", for_each_node(cpus)),
        ("SLURM_MEM_PER_NODE", resources.mem.to_string()),
        ("SLURM_PROCID", "0".to_owned()),
        ("SLURM_LOCALID", "0".to_owned()),
        ("SLURM_NODEID", "0".to_owned()),
        ("TEPUI_MPI_SLOTS", submission.tasks_per_node.to_string()),
        (
            "TEPUI_BATCH_DIR",
            submission.work_dir.clone().unwrap_or_default(),
        ),
        ("TEPUI_BATCH_OUTPUT", output),
        ("TEPUI_BATCH_ERROR", error),
    ];
    let optional = [
        ("SLURM_CPUS_PER_TASK", submission.cpus_per_task),
        (
            "SLURM_GPUS_ON_NODE",
            Some(resources.gpus).filter(|count| *count > 0),
        ),
        ("TEPUI_BATCH_APPEND", submission.appends.then_some(1)),
    ];
    let present = |(name, number): (_, Option<u32>)| Some((name, number?.to_string()));
    variables.extend(optional.into_iter().filter_map(present));
    if let (Some((_, number)), Some(array)) = (identity.index, &job.array) {
        let ranges = submission.indexes.iter();
        let last =
            |range: &crate::job::IndexRange| range.last - (range.last - range.first) % range.step;
        let step = match submission.indexes[..] {
            [only] => only.step.get(),
            _ => 1,
        };
        let of_array = [
            ("SLURM_ARRAY_TASK_ID", Some(number)),
            ("SLURM_ARRAY_TASK_COUNT", Some(array.count)),
            (
                "SLURM_ARRAY_TASK_MIN",
                ranges.clone().map(|range| range.first).min(),
            ),
            (
                "SLURM_ARRAY_TASK_MAX",
                ranges.filter(|range| range.count() > 0).map(last).max(),
            ),
            ("SLURM_ARRAY_TASK_STEP", Some(step)),
        ];
        variables.extend(of_array.into_iter().filter_map(present));
        variables.push(("SLURM_ARRAY_JOB_ID", submission.id.to_string()));
    }
    variables
}

impl Identity<'_> {
    fn job_id(&self) -> u64 {
        self.submission.id + self.index.map_or(0, |(index, _)| u64::from(index))
    }

    /// Replaces `%j`, `%4a` and the like in the name of an output file. Unknown ones stay as they are.
    fn expand(&self, pattern: &str) -> String {
        let (mut name, mut rest) = (String::new(), pattern);
        while let Some((before, after)) = rest.split_once('%') {
            name.push_str(before);
            let symbol = after.trim_start_matches(|letter: char| letter.is_ascii_digit());
            let digits = &after[..after.len() - symbol.len()];
            let width = digits.parse().unwrap_or(0).min(MAX_WIDTH);
            let padded = |number: u64| Some(format!("{number:0width$}"));
            let value = match symbol.chars().next() {
                Some('A') => padded(self.submission.id),
                Some('a') => padded(self.index.map_or(NO_INDEX, |(_, number)| number).into()),
                Some('j' | 'J') => padded(self.job_id()),
                Some('n' | 't') => padded(0),
                Some('N') => Some(self.host.to_owned()),
                Some('s') => Some("batch".to_owned()),
                Some('u') => Some(self.user.to_owned()),
                Some('x') => Some(self.submission.name.clone()),
                Some('%') => Some("%".to_owned()),
                _ => None,
            };
            rest = if value.is_some() { &symbol[1..] } else { after };
            name.push_str(value.as_deref().unwrap_or("%"));
        }
        name + rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_patterns_are_expanded_as_in_slurm() {
        let submission = Submission {
            id: 700,
            name: "fit %j".into(),
            ..Submission::default()
        };
        let identity = Identity {
            submission: &submission,
            index: Some((2, 30)),
            user: "dana",
            host: "node1",
        };
        for (pattern, name) in [
            ("slurm-%A_%a.out", "slurm-700_30.out"),
            ("logs/%x-%j.%N.%u", "logs/fit %j-702.node1.dana"),
            ("%4a-%99a", "0030-0000000030"),
            ("100%%j %é %5", "100%j %é %5"),
        ] {
            assert_eq!(identity.expand(pattern), name);
        }
    }
}
