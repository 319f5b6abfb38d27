//! Tests that every server starts from the `tepui` binary, and tells systemd when it is ready.

use anyhow::{Context, Result, ensure};
use std::{
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::unix::{fs::symlink, net::UnixDatagram},
    path::Path,
    process::Command,
};
use tepui_tests::{
    cluster::{binary, free_port},
    http::DEFAULT_TIMEOUT,
    process::Process,
};

/// Starts `line` in `dir`, and returns the socket that receives its notifications.
fn start(dir: &Path, line: &str) -> Result<(Process, UnixDatagram)> {
    let path = dir.join("notify");
    let socket = UnixDatagram::bind(&path)?;
    socket.set_read_timeout(Some(DEFAULT_TIMEOUT))?;
    let mut words = line.split(' ');
    let program = dir.join(words.next().context("no program")?);
    symlink(binary("tepui"), &program)?;
    let mut command = Command::new(program);
    command.args(words).current_dir(dir);
    command.env("NOTIFY_SOCKET", path);
    command.env("XDG_CONFIG_HOME", dir);
    Ok((Process::spawn(&mut command, dir.join("log"))?, socket))
}

/// Returns command lines in which each server listens on `port`, and has no master.
fn command_lines(port: u16, raft_port: u16, closed_port: u16) -> Vec<String> {
    let master = format!("--master=127.0.0.1:{closed_port}");
    let agent = format!("--port={port} --work_dir=work --containerizers=process {master}");
    let servers = [
        (
            "master",
            format!("--port={port} --raft_port={raft_port} --work_dir=work"),
        ),
        ("agent", agent),
        ("marathon", format!("--http_port={port} {master}")),
        ("chronos", format!("--http_port={port} {master}")),
    ];
    let both_ways = |(name, flags)| {
        [
            format!("tepui-{name} {flags}"),
            format!("tepui server {name} {flags}"),
        ]
    };
    servers.into_iter().flat_map(both_ways).collect()
}

#[test]
fn a_server_is_ready_when_it_listens_and_not_when_it_cannot() -> Result<()> {
    let (port, closed_port) = (free_port()?, free_port()?);
    for line in command_lines(port, free_port()?, closed_port) {
        let occupied = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
        let dir = tempfile::tempdir()?;
        let (mut server, socket) = start(dir.path(), &line)?;
        ensure!(
            server.wait_for_exit(DEFAULT_TIMEOUT)?.code() == Some(1),
            "{line}"
        );
        socket.set_nonblocking(true)?;
        let mut message = [0; 64];
        ensure!(socket.recv(&mut message).is_err(), "{line} reported ready");
        drop(occupied);

        let dir = tempfile::tempdir()?;
        let (_server, socket) = start(dir.path(), &line)?;
        let length = socket.recv(&mut message).with_context(|| line.clone())?;
        ensure!(message[..length].trim_ascii() == b"READY=1", "{line}");
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).with_context(|| line.clone())?;
    }
    Ok(())
}
