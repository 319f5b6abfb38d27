//! A binary with a scheduler in it: from its flags to its port, and to its end.
//!
//! A [`Program`] says what one has that others have not.

mod config;
pub mod flag_values;

pub use config::{Asked, Surroundings};

use crate::{
    Options, Service,
    api::{self, Doors},
};
use anyhow::{Context as _, Result};
use axum::Router;
use http::HeaderName;
use std::{ffi::OsString, io::Write as _, net::SocketAddr, path::Path, process::ExitCode};
use tepui_driver_machine::Scheduler;
use tepui_operator_api::Api;
use tepui_server::{
    flags::{Parsed, Start, Table},
    listener::{Listener, Stop},
    startup_errors::Problems,
    startup, system, tls,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    task::JoinHandle,
};

/// One that is set up, and not started yet.
pub trait Program: Sized {
    /// Its own flags.
    type Flags;
    /// What decides in it.
    type Scheduler: Service;

    /// All of its flags.
    const TABLE: Table<Self::Flags>;
    /// Where operators put a file for each.
    const FOLDER: &'static str;
    /// The header in which those who pass a request on name themselves.
    const VIA: HeaderName;

    /// What its flags mean. What cannot be used is written down, and replaced.
    fn read(parsed: Parsed<Self::Flags>, wrong: &mut Problems) -> Self;

    /// How it was started, beside its own flags.
    fn start(&self) -> &Start;

    /// Where it is.
    fn surroundings(&self) -> &Surroundings;

    /// What it is called among frameworks. All of a name are one scheduler.
    fn name(&self) -> &str;

    /// What the machine is told, when others reach this process at `url`.
    fn settings(&self, url: &str) -> <Self::Scheduler as Scheduler>::Settings;

    /// Answers at its port from now on.
    ///
    /// # Errors
    /// A part of it cannot be made.
    fn open(self, port: Port<Self::Scheduler>) -> Result<Router>;
}

/// A port that is open, and the way to who answers there.
pub struct Port<S: Service> {
    /// Where this process listens.
    pub address: SocketAddr,
    /// `host:port` at which others reach it.
    pub node: String,
    /// The same as a URL.
    pub url: String,
    /// Finds the leader.
    pub doors: Doors<S>,
    /// The masters, for what is not a scheduler's business.
    pub cluster: Api,
    /// The end of the process.
    pub stop: Stop,
}

/// A scheduler that runs in this process, with its port.
pub struct Running<S: Service> {
    address: SocketAddr,
    scheduler: crate::Handle<S>,
    stop: Stop,
    server: JoinHandle<()>,
}

impl<S: Service> Running<S> {
    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Ends it: another one takes over, and the tasks run on.
    pub async fn shutdown(self) {
        // While it resigns, clients are still passed on to the next one.
        self.scheduler.stop().await;
        self.stop.stop();
        // A panic of the server's task was logged; there is nothing left to stop then.
        let _ = self.server.await;
    }
}

/// Starts one with the flags given, as on a command line; the environment is not read.
///
/// # Errors
/// Flags that cannot be used, an address that is taken.
pub async fn start<P: Program>(flags: &[String]) -> Result<Running<P::Scheduler>> {
    let parsed = P::TABLE.parse(flags.iter().cloned(), [], None)?;
    let mut wrong = Problems::default();
    let program = P::read(parsed, &mut wrong);
    wrong.finish()?;
    open(program).await
}

async fn open<P: Program>(program: P) -> Result<Running<P::Scheduler>> {
    let around = program.surroundings().clone();
    let listener = Listener::bind(around.listen).await?;
    let address = listener.address();
    let node = around.node(address);
    let url = format!("{}://{node}", tls::scheme(around.tls.as_ref()));
    let masters = around.masters().await;
    let cluster = around.cluster(&masters)?;
    let scheduler = crate::start::<P::Scheduler>(Options {
        masters,
        credentials: around.credentials,
        tls: around.client.clone(),
        folder: program.name().to_owned(),
        settings: program.settings(&url),
        url: url.clone(),
    })?;
    let doors = Doors::new(
        scheduler.clone(),
        api::Settings {
            via: P::VIA,
            node: node.clone(),
            authority: around.authority.clone(),
            realm: around.realm,
            tls: around.client,
        },
    )?;
    let stop = Stop::new();
    let name = node.rsplit_once(':').map_or(&*node, |it| it.0);
    let listener = listener
        .named(name)
        .over(around.tls)
        .knowing(around.authority);
    let router = program.open(Port {
        address,
        node,
        url,
        doors,
        cluster,
        stop: stop.clone(),
    })?;
    tokio::spawn(around.reload.run(stop.clone()));
    let server = tokio::spawn(listener.serve(router, stop.clone()));
    Ok(Running {
        address,
        scheduler,
        stop,
        server,
    })
}

/// The words of the command line, without the program's name.
pub fn arguments() -> impl Iterator<Item = String> {
    std::env::args_os().skip(1).map(text)
}

fn text(word: OsString) -> String {
    word.to_string_lossy().into_owned()
}

/// The binary: with the flags of the command line and the environment, until a signal.
pub async fn run<P: Program>(arguments: impl Iterator<Item = String>) -> ExitCode {
    tepui_server::system::do_without_large_pages();
    let environment = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    let folder = Some(Path::new(P::FOLDER));
    let parsed = match P::TABLE.parse(arguments, environment, folder) {
        Ok(parsed) => parsed,
        Err(text) => {
            startup::say(&text.to_string());
            return ExitCode::SUCCESS;
        }
    };
    let mut wrong = Problems::default();
    let program = P::read(parsed, &mut wrong);
    if program.start().common.check {
        startup::port("http_port", program.surroundings().listen, &mut wrong);
        return startup::report(P::TABLE.binary, program.start(), &wrong);
    }
    let outcome = match wrong.finish() {
        Ok(()) => serve(program).await,
        Err(wrong) => Err(wrong.into()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "{}: {error:#}", P::TABLE.binary);
            ExitCode::FAILURE
        }
    }
}

async fn serve<P: Program>(program: P) -> Result<()> {
    let binary = P::TABLE.binary;
    startup::log(binary, program.start())?;
    system::raise_open_files();
    let around = program.surroundings();
    around.reload.at_hangup()?;
    let scheme = tls::scheme(around.tls.as_ref());
    let is_open = !around.authority.now().has_accounts();
    let running = tokio::select! {
        running = open(program) => running?,
        signalled = end() => return signalled,
    };
    let address = running.address();
    if is_open && !address.ip().is_loopback() {
        tracing::warn!(
            %address,
            "without an account everybody may run commands here: --credentials closes this"
        );
    }
    startup::say(&match address.ip().is_loopback() {
        true => format!(
            "{binary} listens on {scheme}://{address}, for this machine alone (to open it to the \
             network: --credentials, or --http_address=0.0.0.0)"
        ),
        false => format!("{binary} listens on {scheme}://{address}"),
    });
    let signalled = end().await;
    tracing::info!("stopping");
    running.shutdown().await;
    signalled
}

/// Waits for SIGINT or SIGTERM.
async fn end() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("SIGINT")?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}
