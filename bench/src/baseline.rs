//! Disk and network baselines of the host, used as the denominators of ratios.

use anyhow::Result;
use std::{
    fs::File,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    time::{Duration, Instant},
};

/// Returns the median time to append `bytes` and call `fdatasync`, over `rounds` appends.
pub(crate) fn synced_append(dir: &Path, bytes: usize, rounds: usize) -> Result<Duration> {
    time_appends(&dir.join("floor"), bytes, rounds).map(median)
}

/// Appends `bytes` to a new file `rounds` times, each with `fdatasync`, and returns the durations.
fn time_appends(file: &Path, bytes: usize, rounds: usize) -> Result<Vec<Duration>> {
    let mut file = File::create(file)?;
    let data = vec![7; bytes];
    let mut times = Vec::with_capacity(rounds);
    for _ in 0..rounds {
        let started = Instant::now();
        file.write_all(&data)?;
        file.sync_data()?;
        times.push(started.elapsed());
    }
    Ok(times)
}

/// Returns the median time to append `bytes` and call `fdatasync` while `files` files on the same
/// disk are written concurrently, `rounds` times each.
pub(crate) fn concurrent_appends(
    dir: &Path,
    bytes: usize,
    rounds: usize,
    files: usize,
) -> Result<Duration> {
    let times_per_file = std::thread::scope(|scope| {
        let spawn_writer = |index: usize| {
            scope.spawn(move || time_appends(&dir.join(format!("floor-{index}")), bytes, rounds))
        };
        let threads: Vec<_> = (0..files).map(spawn_writer).collect();
        let join = |handle: std::thread::ScopedJoinHandle<'_, Result<Vec<Duration>>>| {
            handle
                .join()
                .map_err(|_| anyhow::anyhow!("an append thread panicked"))?
        };
        threads.into_iter().map(join).collect::<Result<Vec<_>>>()
    })?;
    Ok(median(times_per_file.concat()))
}

/// Returns the median round-trip time of one byte over loopback TCP.
pub(crate) fn round_trip(rounds: usize) -> Result<Duration> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let address = listener.local_addr()?;
    let echo = std::thread::spawn(move || -> Result<()> {
        let (mut stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        let mut byte = [0];
        for _ in 0..rounds {
            stream.read_exact(&mut byte)?;
            stream.write_all(&byte)?;
        }
        Ok(())
    });
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let mut byte = [1];
    let mut times = Vec::with_capacity(rounds);
    for _ in 0..rounds {
        let started = Instant::now();
        stream.write_all(&byte)?;
        stream.read_exact(&mut byte)?;
        times.push(started.elapsed());
    }
    echo.join()
        .map_err(|_| anyhow::anyhow!("the echo thread panicked"))??;
    Ok(median(times))
}

/// Returns the median duration, or zero if `times` is empty.
pub(crate) fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or_default()
}
