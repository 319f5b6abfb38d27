//! Carries a command's output from another member back to the one that has started it.
//!
//! A frame is the number of a stream, a length of two bytes, and that much data. A 0 ends the frames.

use super::{LAUNCHER_FAILED, exit_status, request::read_array};
use std::{
    io::{self, Read, Write},
    net::TcpStream,
    process::{Command, Stdio},
    sync::Mutex,
    thread,
};

const END: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;

/// Runs a command, sends its output, and returns its exit status.
pub fn run(command: &mut Command, mut stream: &TcpStream) -> io::Result<u8> {
    let spawned = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut status = LAUNCHER_FAILED;
    if let Ok(mut child) = spawned {
        let writer = Mutex::new(stream);
        // After a failure the pipe is closed, which ends the command at its next write.
        thread::scope(|scope| {
            let (errors, writer) = (child.stderr.take(), &writer);
            scope.spawn(move || errors.map(|pipe| send(STDERR, pipe, writer)));
            child.stdout.take().map(|pipe| send(STDOUT, pipe, writer));
        });
        status = exit_status(child.wait()?);
    }
    stream.write_all(&[END]).map(|()| status)
}

fn send(number: u8, mut pipe: impl Read, writer: &Mutex<&TcpStream>) -> io::Result<()> {
    let mut data = vec![0; u16::MAX.into()];
    loop {
        let length = pipe.read(&mut data)?;
        if length == 0 {
            return Ok(());
        }
        let frame = [
            &[number][..],
            &(length as u16).to_be_bytes(),
            &data[..length],
        ]
        .concat();
        let mut stream = writer.lock().map_err(|_| io::ErrorKind::BrokenPipe)?;
        stream.write_all(&frame)?;
    }
}

/// Copies the frames to this process's own streams.
pub fn print(mut stream: &TcpStream) -> io::Result<()> {
    loop {
        let [number] = read_array(stream)?;
        if number == END {
            return io::stdout().flush();
        }
        let mut data = vec![0; u16::from_be_bytes(read_array(stream)?).into()];
        stream.read_exact(&mut data)?;
        match number {
            STDOUT => io::stdout().write_all(&data)?,
            _ => io::stderr().write_all(&data)?,
        }
    }
}
