//! Translates a task's `CommandInfo`, environment and rlimits into shim spec records.

use super::{LaunchError, default_path, protocol::SpecWriter};
use crate::{
    environment::{self, Environment},
    images::ImageContext,
    spec::ContainerSpec,
};
use std::sync::LazyLock;
use tepui_model::wire;
use tepui_workload::chunk::CHUNK_VARIABLE;

/// Builtins and reserved words of `dash`.
const SHELL_BUILTINS: &[&str] = &[
    ".", ":", "alias", "bg", "break", "case", "cd", "chdir", "command", "continue", "do", "done",
    "echo", "elif", "else", "esac", "eval", "exec", "exit", "export", "false", "fc", "fg", "fi",
    "for", "getopts", "hash", "if", "in", "jobs", "kill", "local", "printf", "pwd", "read",
    "readonly", "return", "set", "shift", "test", "then", "times", "trap", "true", "type",
    "ulimit", "umask", "unalias", "unset", "until", "wait", "while",
];

/// Whether `/bin/sh` is `dash`. Only `dash` is bypassed, because other shells add variables
/// (`SHLVL`, `_`) to the environment of the programs that they start.
static SHELL_IS_DASH: LazyLock<bool> = LazyLock::new(|| {
    let shell = std::fs::canonicalize("/bin/sh");
    shell.is_ok_and(|it| it.ends_with("dash"))
});

/// Splits a command line into words if a shell would do nothing but execute a program. Such a
/// command can be run without a shell, as `make` does. Returns `None` for any other line.
fn split_simple_command(line: &str) -> Option<Vec<&str>> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || " \t_./:,+@%-=".contains(it);
    let words: Vec<&str> = line
        .split([' ', '\t'])
        .filter(|it| !it.is_empty())
        .collect();
    let program = words.first()?;
    let is_program = !program.contains('=') && !SHELL_BUILTINS.contains(program);
    (is_program && line.chars().all(is_plain)).then_some(words)
}

/// Writes the program and its arguments: `/bin/sh -c value` for a shell command, otherwise `value`
/// with `arguments`, the first of which is `argv[0]`.
pub(super) fn put_command(
    out: &mut SpecWriter,
    command: &wire::CommandInfo,
) -> Result<(), LaunchError> {
    let value = command.value.as_deref().ok_or_else(|| {
        LaunchError::invalid("command.value is missing: a process task requires a command")
    })?;
    if command.shell.unwrap_or(true) {
        let words = split_simple_command(value).filter(|_| *SHELL_IS_DASH);
        for word in words.into_iter().flatten() {
            out.put("word", word);
        }
        out.put("program", "/bin/sh");
        out.put("arg", "sh").put("arg", "-c").put("arg", value);
    } else {
        out.put("program", value);
        if command.arguments.is_empty() {
            out.put("arg", value);
        }
        for argument in &command.arguments {
            out.put("arg", argument);
        }
    }
    Ok(())
}

/// Returns the variables that every process of a task gets, together with `from_agent`.
pub(super) fn base_environment(
    spec: &ContainerSpec,
    image: Option<&ImageContext>,
    from_agent: &[(String, String)],
) -> Environment {
    let sandbox = spec.sandbox.to_string_lossy().into_owned();
    let mut variables = Environment::default();
    variables.extend([default_path()]);
    variables.extend(image.iter().flat_map(|it| it.variables.iter().cloned()));
    variables.extend(from_agent.iter().cloned());
    variables.extend([
        ("MESOS_DIRECTORY".to_owned(), sandbox.clone()),
        (
            "MESOS_SANDBOX".to_owned(),
            image.map_or(sandbox, |it| it.sandbox.clone()),
        ),
    ]);
    variables
}

/// Returns the variables of a task's main process.
pub(crate) fn task_environment(
    spec: &ContainerSpec,
    image: Option<&ImageContext>,
) -> Result<Environment, LaunchError> {
    let mut variables = base_environment(spec, image, &spec.environment);
    variables.extend(environment::command_variables(&spec.command)?);
    Ok(variables)
}

/// Writes the environment in order. A later value overrides an earlier one of the same name.
pub(super) fn put_environment(
    out: &mut SpecWriter,
    spec: &ContainerSpec,
    image: Option<&ImageContext>,
    command: &wire::CommandInfo,
) -> Result<(), LaunchError> {
    let mut variables = task_environment(spec, image)?;
    // A check's command can add its own variables.
    if !std::ptr::eq(command, &spec.command) {
        variables.extend(environment::command_variables(command)?);
    }
    let is_plan = |line: &String| line.split('=').next() == Some(CHUNK_VARIABLE);
    for line in variables.into_lines().filter(|line| !is_plan(line)) {
        out.put("env", line);
    }
    Ok(())
}

/// Writes the directory in which every command of a task starts.
pub(super) fn put_working_dir(
    out: &mut SpecWriter,
    spec: &ContainerSpec,
    image: Option<&ImageContext>,
) {
    match image {
        Some(image) => out.put("image_cwd", &image.working_dir),
        None => out.put("cwd", &spec.sandbox),
    };
}

/// Writes `container.rlimit_info`.
pub(super) fn put_rlimits(out: &mut SpecWriter, spec: &ContainerSpec) -> Result<(), LaunchError> {
    use wire::r_limit_info::r_limit::Type;
    let limits = spec
        .container
        .iter()
        .filter_map(|it| it.rlimit_info.as_ref())
        .flat_map(|it| &it.rlimits);
    for limit in limits {
        let resource = match limit.r#type() {
            Type::RlmtAs => libc::RLIMIT_AS,
            Type::RlmtCore => libc::RLIMIT_CORE,
            Type::RlmtCpu => libc::RLIMIT_CPU,
            Type::RlmtData => libc::RLIMIT_DATA,
            Type::RlmtFsize => libc::RLIMIT_FSIZE,
            Type::RlmtLocks => libc::RLIMIT_LOCKS,
            Type::RlmtMemlock => libc::RLIMIT_MEMLOCK,
            Type::RlmtMsgqueue => libc::RLIMIT_MSGQUEUE,
            Type::RlmtNice => libc::RLIMIT_NICE,
            Type::RlmtNofile => libc::RLIMIT_NOFILE,
            Type::RlmtNproc => libc::RLIMIT_NPROC,
            Type::RlmtRss => libc::RLIMIT_RSS,
            Type::RlmtRtprio => libc::RLIMIT_RTPRIO,
            Type::RlmtRttime => libc::RLIMIT_RTTIME,
            Type::RlmtSigpending => libc::RLIMIT_SIGPENDING,
            Type::RlmtStack => libc::RLIMIT_STACK,
            Type::Unknown => {
                return Err(LaunchError::invalid("rlimit_info: unknown rlimit type"));
            }
        };
        // Either both values are set, or neither, which means unlimited.
        let (soft, hard) = match (limit.soft, limit.hard) {
            (Some(soft), Some(hard)) if soft <= hard => (soft, hard),
            (None, None) => (libc::RLIM_INFINITY, libc::RLIM_INFINITY),
            (Some(_), Some(_)) => {
                return Err(LaunchError::invalid(
                    "rlimit_info: soft must not exceed hard",
                ));
            }
            _ => {
                return Err(LaunchError::invalid(
                    "rlimit_info: soft and hard must be given together",
                ));
            }
        };
        out.put("rlimit", format!("{resource}:{soft}:{hard}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_simple_commands_bypass_the_shell() {
        for (line, words) in [
            ("sleep 100", Some(vec!["sleep", "100"])),
            (
                "  /opt/a/run --port=80\t-x ",
                Some(vec!["/opt/a/run", "--port=80", "-x"]),
            ),
            ("", None),
            ("true", None),
            ("false", None),
            (": true", None),
            ("exec sleep 1", None),
            ("A=1 env", None),
            ("echo a", None),
            ("run $PORT0", None),
            ("run 'a b'", None),
            ("run a*", None),
            ("run ~/a", None),
            ("run; run", None),
            ("run &", None),
            ("run # no", None),
            ("run\nrun", None),
            ("run \u{e4}", None),
        ] {
            assert_eq!(split_simple_command(line), words, "{line:?}");
        }
    }
}
