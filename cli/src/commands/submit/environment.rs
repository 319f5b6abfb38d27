//! Chooses the submitter's variables that a script gets.

use std::collections::BTreeMap;

/// The starts of the variables that are the submitter's credentials, or describe the job, the task or
/// the shell in which the command runs.
const OWN_PREFIXES: [&str; 12] = [
    "TEPUI_SECRET",
    "TEPUI_TASK_",
    "TEPUI_MPI_",
    "TEPUI_BATCH_",
    "SLURM",
    "MESOS_",
    "CHRONOS_",
    "LIBPROCESS_",
    "CUDA_VISIBLE_DEVICES",
    "NVIDIA_VISIBLE_DEVICES",
    "ROCR_VISIBLE_DEVICES",
    "XDG_RUNTIME_DIR",
];
const OWN_NAMES: [&str; 5] = ["_", "PWD", "OLDPWD", "SHLVL", "HOSTNAME"];
/// What an image has values of its own for.
const OF_HOST: [&str; 6] = [
    "PATH",
    "HOME",
    "SHELL",
    "LD_LIBRARY_PATH",
    "LD_PRELOAD",
    "PYTHONPATH",
];

/// Applies `--export` to the submitter's variables.
pub(super) fn exported(
    export: Option<&str>,
    own: &BTreeMap<String, String>,
    has_image: bool,
) -> BTreeMap<String, String> {
    let is_passed_on = |name: &str| {
        let is_of_host = OF_HOST.contains(&name) || name.starts_with("BASH_FUNC_");
        !(OWN_NAMES.contains(&name)
            || OWN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            || has_image && is_of_host)
    };
    let mut variables = BTreeMap::new();
    for item in export.unwrap_or("ALL").split(',') {
        if let Some((name, value)) = item.split_once('=') {
            variables.insert(name.to_owned(), value.to_owned());
            continue;
        }
        let is_all = item.eq_ignore_ascii_case("ALL");
        for (name, value) in own {
            if name == item || is_all && is_passed_on(name) {
                variables
                    .entry(name.clone())
                    .or_insert_with(|| value.clone());
            }
        }
    }
    variables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_and_the_enclosing_job_stay_behind() {
        let names = [
            "A",
            "PATH",
            "SLURM_JOB_ID",
            "TEPUI_SECRET",
            "CUDA_VISIBLE_DEVICES",
        ];
        let own = names.map(|name| (name.to_owned(), "own".to_owned())).into();
        let list = |export, has_image| {
            let variables = exported(export, &own, has_image).into_iter();
            let pairs: Vec<_> = variables
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            pairs.join(" ")
        };
        assert_eq!(list(None, false), "A=own PATH=own");
        assert_eq!(list(None, true), "A=own");
        assert_eq!(list(Some("NONE"), false), "");
        assert_eq!(list(Some("A=new,ALL"), false), "A=new PATH=own");
        assert_eq!(
            list(Some("TEPUI_SECRET,B=1"), false),
            "B=1 TEPUI_SECRET=own"
        );
    }
}
