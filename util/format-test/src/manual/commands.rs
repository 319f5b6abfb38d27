//! Renders the reference of a command from its clap definition.

use super::table::{escape, markdown_table};
use clap::{Arg, ArgAction, Command};

/// Renders a section for `command` and for each subcommand that its help lists.
pub fn command_reference(command: Command) -> String {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    render_command(&command, None, 0)
}

fn render_command(command: &Command, parent: Option<&Command>, depth: usize) -> String {
    let level = "#".repeat(depth.max(1) + 1);
    let mut blocks = vec![format!("{level} {}", full_name(command))];
    let about = command.get_long_about().or(command.get_about());
    blocks.extend(about.map(|about| sentence(&escape(&about.to_string()))));
    let aliases = code_list(command.get_visible_aliases());
    if !aliases.is_empty() {
        blocks.push(format!("Aliases: {aliases}."));
    }
    blocks.push(format!("```text\n{}\n```", command.clone().render_usage()));

    let arguments = command.get_arguments();
    let arguments = arguments.filter(|argument| is_listed(argument, parent));
    let rows: Vec<_> = arguments.map(argument_row).collect();
    if !rows.is_empty() {
        blocks.push(markdown_table(["Argument", "Default", "Description"], rows));
    }
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
        blocks.extend(notes.to_string().split("\n\n").map(render_note));
    }

    let children = || {
        command
            .get_subcommands()
            .filter(|child| !child.is_hide_set())
    };
    if children().next().is_some() {
        blocks.push(markdown_table(
            ["Command", "Description"],
            children().map(command_row),
        ));
    }
    blocks.extend(children().map(|child| render_command(child, Some(command), depth + 1)));
    let blocks: Vec<_> = blocks.iter().map(|block| block.trim_end()).collect();
    blocks.join("\n\n")
}

/// A global option is listed only with the command that declares it.
fn is_listed(argument: &Arg, parent: Option<&Command>) -> bool {
    let mut outer = parent.into_iter().flat_map(Command::get_arguments);
    let is_inherited =
        argument.is_global_set() && outer.any(|outer| outer.get_id() == argument.get_id());
    !is_inherited && !argument.is_hide_set() && !matches!(argument.get_action(), ArgAction::Help)
}

fn argument_row(argument: &Arg) -> [String; 3] {
    let name = match (argument.get_short(), argument.get_long()) {
        (Some(short), Some(_)) => format!("`-{short}`, `{argument}`"),
        _ => format!("`{argument}`"),
    };
    let help = argument.get_long_help().or(argument.get_help());
    let mut description = help.map_or_else(String::new, |help| sentence(&help.to_string()));
    let mut default = String::new();
    if argument.get_action().takes_values() {
        let defaults = argument.get_default_values().iter();
        default = code_list(defaults.filter_map(|value| value.to_str()));
        let values = argument.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set());
        let values: Vec<_> = values
            .map(|value| match value.get_help() {
                Some(help) => format!("`{}` ({help})", value.get_name()),
                None => format!("`{}`", value.get_name()),
            })
            .collect();
        if !values.is_empty() {
            description += &format!(" Values: {}.", values.join(", "));
        }
    }
    for alias in argument.get_visible_aliases().unwrap_or_default() {
        description += &format!(" Alias: `--{alias}`.");
    }
    if let Some(variable) = argument.get_env() {
        description += &format!(" Environment: `{}`.", variable.display());
    }
    [name, default, description]
}

fn command_row(command: &Command) -> [String; 2] {
    let anchor = full_name(command).replace(' ', "-");
    let about = command.get_about().map(ToString::to_string);
    [
        format!("[`{}`](#{anchor})", command.get_name()),
        about.unwrap_or_default(),
    ]
}

/// Renders a paragraph from the end of the help. One with line breaks keeps its layout.
fn render_note(paragraph: &str) -> String {
    if paragraph.contains('\n') {
        format!("```text\n{paragraph}\n```")
    } else {
        escape(paragraph)
    }
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn sentence(text: &str) -> String {
    format!("{}.", text.strip_suffix('.').unwrap_or(text))
}

fn code_list<'a>(items: impl Iterator<Item = &'a str>) -> String {
    let items = items.filter(|item| !item.is_empty());
    let items: Vec<_> = items.map(|item| format!("`{item}`")).collect();
    items.join(", ")
}
