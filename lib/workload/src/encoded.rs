//! Reads single values from encoded `TaskInfo`s and `ExecutorInfo`s. Decoding whole messages would
//! slow down every launch and every list.

use tepui_model::records::{Raw, Records};

/// Field numbers in `mesos.v1`.
const TASK_EXECUTOR: u32 = 5;
const TASK_LABELS: u32 = 10;
const EXECUTOR_LABELS: u32 = 14;
/// Of both tasks and executors.
const COMMAND: u32 = 7;
const COMMAND_USER: u32 = 5;
const COMMAND_ENVIRONMENT: u32 = 2;
/// Of both `Labels` and `Environment`, and of their entries.
const ENTRY: u32 = 1;
const ENTRY_NAME: u32 = 1;
const ENTRY_VALUE: u32 = 2;

/// Returns the value of a task's label.
pub fn task_label<'a>(info: &'a [u8], key: &str) -> Option<&'a str> {
    fields(info, TASK_LABELS).find_map(|labels| entry(labels, |name| name == key))
}

/// Returns the value of an executor's label.
pub fn executor_label<'a>(info: &'a [u8], key: &str) -> Option<&'a str> {
    fields(info, EXECUTOR_LABELS).find_map(|labels| entry(labels, |name| name == key))
}

/// Returns the first matching variable of a task's command, or else of its executor's.
pub fn task_variable(info: &[u8], is_wanted: impl Fn(&str) -> bool) -> Option<&str> {
    let environment = fields(task_command(info)?, COMMAND_ENVIRONMENT).last()?;
    entry(environment, is_wanted)
}

/// Returns the user that the command of a task or an executor names.
pub fn command_user(info: &[u8]) -> Option<&str> {
    text(info, &[COMMAND, COMMAND_USER])
}

/// Returns the user that the command of a task's executor names.
pub fn executor_user(task_info: &[u8]) -> Option<&str> {
    text(task_info, &[TASK_EXECUTOR, COMMAND, COMMAND_USER])
}

/// Returns whether an executor has a program of its own, unlike the default executor.
pub(crate) fn has_command(info: &[u8]) -> bool {
    const COMMAND_VALUE: u32 = 3;
    text(info, &[COMMAND, COMMAND_VALUE]).is_some()
}

/// Returns the string at a path of field numbers.
pub fn text<'a>(message: &'a [u8], path: &[u32]) -> Option<&'a str> {
    match path.split_first() {
        Some((number, rest)) => fields(message, *number)
            .filter_map(|field| text(field, rest))
            .last(),
        None => str::from_utf8(message).ok(),
    }
}

fn task_command(info: &[u8]) -> Option<&[u8]> {
    let of_executor = || fields(fields(info, TASK_EXECUTOR).last()?, COMMAND).last();
    fields(info, COMMAND).last().or_else(of_executor)
}

fn entry(list: &[u8], is_wanted: impl Fn(&str) -> bool) -> Option<&str> {
    let has_name = |entry: &&[u8]| text(entry, &[ENTRY_NAME]).is_some_and(&is_wanted);
    text(fields(list, ENTRY).find(has_name)?, &[ENTRY_VALUE])
}

fn fields(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    Records::new(message).filter_map(move |record| match record {
        Ok((found, Raw::Bytes(payload))) if found == number => Some(payload),
        _ => None,
    })
}
