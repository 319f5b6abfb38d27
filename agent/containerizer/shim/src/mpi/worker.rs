//! The members other than 0. They run what they are sent until member 0 reports success. If it
//! fails, they wait for the scheduler to kill them, so that its status is the gang's.

use super::{
    LAUNCHER_FAILED, execute, output,
    request::{self, EXEC, FINISH, PING, RUN},
    variable,
};
use ring::hmac;
use std::{
    ffi::OsStr,
    io::{self, Write},
    net::{TcpListener, TcpStream},
    os::unix::ffi::OsStrExt,
    process::{self, Command, Stdio},
    sync::{Arc, RwLock},
    thread,
    time::{Duration, Instant},
};

/// Bounds the memory that unauthenticated clients can take. Further connections wait.
const MAX_HANDSHAKES: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long the end waits for commands. MPI's daemons exit a moment after `mpiexec`.
const FINISH_GRACE: Duration = Duration::from_secs(1);

/// Each running command holds a read lock.
static COMMANDS: RwLock<()> = RwLock::new(());

/// Serves requests. Returns only if the port cannot be opened.
pub fn serve(key: &hmac::Key, index: u32) -> io::Result<u8> {
    let port: u16 = variable("TEPUI_MPI_PORT")?;
    let hosts: String = variable("TEPUI_TASK_HOSTS")?;
    let own = hosts.split(',').nth(index as usize).unwrap_or_default();
    let (host, _) = own.rsplit_once(':').unwrap_or_default();
    // Behind NAT, the agent's address is not one of this host.
    let listener = TcpListener::bind(format!("{host}:{port}"))
        .or_else(|_| TcpListener::bind(("0.0.0.0", port)))
        .map_err(|it| io::Error::other(format!("cannot listen on port {port}: {it}")))?;
    // Each handshake holds a reference.
    let key = Arc::new(key.clone());
    loop {
        if Arc::strong_count(&key) <= MAX_HANDSHAKES
            && let Ok((stream, _)) = listener.accept()
        {
            let key = key.clone();
            // The client reports any failure.
            let _ = thread::Builder::new().spawn(move || respond(key, index, stream));
        } else {
            thread::sleep(POLL_INTERVAL);
        }
    }
}

fn respond(key: Arc<hmac::Key>, index: u32, mut stream: TcpStream) -> io::Result<()> {
    let request = request::receive(&key, index, &stream)?;
    drop(key);
    match request.as_slice() {
        [PING] => stream.write_all(&[0]),
        [RUN, fields @ ..] => {
            let _running = COMMANDS.read();
            // Its output goes to this member's log; MPI itself forwards that of the ranks.
            stream.write_all(&[execute(&mut read_command(fields))])
        }
        [EXEC, fields @ ..] => {
            let _running = COMMANDS.read();
            let status = output::run(&mut read_command(fields), &stream)?;
            stream.write_all(&[status])
        }
        [FINISH] => {
            let started_at = Instant::now();
            while COMMANDS.try_write().is_err() && started_at.elapsed() < FINISH_GRACE {
                thread::sleep(POLL_INTERVAL);
            }
            stream.write_all(&[0])?;
            process::exit(0)
        }
        _ => stream.write_all(&[LAUNCHER_FAILED]),
    }
}

fn read_command(fields: &[u8]) -> Command {
    let mut fields = fields.split(|it| *it == 0);
    let mut command = Command::new("/bin/sh");
    command.arg("-c").args(fields.next().map(OsStr::from_bytes));
    command.envs(fields.filter_map(|field| {
        let mut parts = field.splitn(2, |it| *it == b'=').map(OsStr::from_bytes);
        parts.next().zip(parts.next())
    }));
    command.stdin(Stdio::null());
    command
}
