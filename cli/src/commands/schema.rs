//! `tepui schema`: prints the JSON Schema of definition files.

use crate::output;
use anyhow::Result;
use std::process::ExitCode;
use tepui_spec_file::schema;

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum DefinitionKind {
    /// Services, groups and pods
    Service,
    /// Pods only
    Pod,
    /// Jobs
    Job,
}

/// Runs `tepui schema`.
pub(crate) fn run(kind: DefinitionKind) -> Result<ExitCode> {
    let schema = match kind {
        DefinitionKind::Service => schema::service(),
        DefinitionKind::Pod => schema::pod(),
        DefinitionKind::Job => schema::job(),
    };
    output::print_line(format_args!("{schema:#}"))?;
    Ok(ExitCode::SUCCESS)
}
