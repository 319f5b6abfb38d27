//! `tepui server`, and the multi-call names `tepui-master`, `tepui-agent`, `tepui-marathon` and
//! `tepui-chronos`.
//!
//! Servers parse their own Mesos-style flags, so they are dispatched before clap sees the command
//! line. They take none of the client's global options, so the help shows them as a usage line and
//! not as subcommands.

mod handover;
mod prepare;

pub(crate) use handover::RunningBalancer;

use std::{ffi::OsString, path::Path, process::ExitCode};

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "tepui server <master|agent|marathon|chronos> [FLAGS]",
    after_help = "`tepui server NAME` is the same as `tepui-NAME`; its --help lists the flags."
)]
pub(crate) struct ServerOptions {
    #[command(subcommand)]
    pub(crate) command: ServerCommand,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum ServerCommand {
    /// Give the user of a systemd unit access to the server's files; the units run this as root
    #[command(hide = true)]
    Prepare(prepare::PrepareOptions),
    /// Let the virtual IP move between requests; the unit tepui-lb runs this as root
    #[command(hide = true, subcommand)]
    Handover(handover::HandoverCommand),
}

/// The entry point of a server, which takes its flags.
type ServerMain = fn(Vec<String>) -> ExitCode;

const SERVERS: [(&str, ServerMain); 4] = [
    ("master", tepui_master::main),
    ("agent", tepui_agent::main),
    ("marathon", tepui_marathon::main),
    ("chronos", tepui_chronos::main),
];

/// Runs the server that the command line names, if it names one.
pub(crate) fn run_if_named(words: &[OsString]) -> Option<ExitCode> {
    let (name, flags) = split_server_name(words)?;
    let (_, main) = SERVERS.iter().find(|(known, _)| *known == name)?;
    let flags = flags.iter().map(|it| it.to_string_lossy().into_owned());
    Some(main(flags.collect()))
}

/// Returns NAME and FLAGS of `tepui-NAME FLAGS` or `tepui server NAME FLAGS`.
fn split_server_name(words: &[OsString]) -> Option<(&str, &[OsString])> {
    let (program, arguments) = words.split_first()?;
    let program = Path::new(program).file_name().and_then(|it| it.to_str());
    let linked = program.and_then(|it| it.strip_prefix("tepui-"));
    // A renamed copy, such as `tepui-0.1.0`, is still the client.
    let linked = linked.filter(|name| SERVERS.iter().any(|(known, _)| known == name));
    match (linked, arguments) {
        (Some(name), flags) => Some((name, flags)),
        (None, [command, name, flags @ ..]) if command == "server" => Some((name.to_str()?, flags)),
        (None, _) => None,
    }
}

/// Runs a `server` command that is not a server.
pub(crate) async fn run(options: ServerOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        ServerCommand::Prepare(options) => prepare::run(&options)?,
        ServerCommand::Handover(command) => handover::run(command).await?,
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str) -> Option<(String, usize)> {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        split_server_name(&words).map(|(name, flags)| (name.to_owned(), flags.len()))
    }

    #[test]
    fn selects_a_server_by_program_name_or_subcommand() {
        let agent = Some(("agent".to_owned(), 1));
        assert_eq!(split("/usr/bin/tepui-agent --master=a"), agent);
        assert_eq!(split("tepui server agent --master=a"), agent);
        assert_eq!(split("./tepui-0.1.0 server agent --master=a"), agent);
        assert_eq!(split("tepui agent list"), None);
        assert_eq!(split("tepui-0.1.0 ps"), None);
        assert_eq!(split("tepui server"), None);
    }
}
