//! The flags that say where an archive is.

use crate::{commands::certificate::read_text, exit_code::FailureKind};
use anyhow::{Result, ensure};
use std::path::PathBuf;
use tepui_archive::{Bucket, Credentials, Location};
use tepui_https::Private;

const KEY_ID_VARIABLE: &str = "AWS_ACCESS_KEY_ID";
const SECRET_VARIABLE: &str = "AWS_SECRET_ACCESS_KEY";

/// How to reach a bucket.
#[derive(Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Bucket")]
pub(crate) struct BucketOptions {
    /// URL of the S3-compatible server [default: Amazon's]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Region of the bucket [default: us-east-1]
    #[arg(long)]
    region: Option<String>,
    /// PEM file with the CA of the server's certificate [default: the hosts' trusted CAs]
    #[arg(long, value_name = "FILE")]
    endpoint_ca: Option<PathBuf>,
    /// ID of the access key [default: $AWS_ACCESS_KEY_ID]
    #[arg(long, value_name = "ID")]
    access_key_id: Option<String>,
    /// File with the key's secret; - for standard input [default: $AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "FILE")]
    secret_key_file: Option<PathBuf>,
    /// Get credentials from the metadata service of each master's cloud instance
    #[arg(long, conflicts_with_all = ["access_key_id", "secret_key_file"])]
    instance_credentials: bool,
}

impl BucketOptions {
    /// Returns the location of `s3://BUCKET/FOLDER` or of a directory.
    pub(crate) fn locate(&self, url: &str) -> Result<Location> {
        let location = match url.strip_prefix("s3://") {
            Some(path) => Location::Bucket(self.bucket(path.trim_end_matches('/'))?),
            None => {
                let path = url.strip_prefix("file://").unwrap_or(url);
                let expected = "URL: expected s3://BUCKET/FOLDER, or an absolute path; a server's URL goes in --endpoint";
                ensure!(path.starts_with('/'), FailureKind::Usage.error(expected));
                self.require_unused()?;
                Location::Directory(path.trim_end_matches('/').to_owned())
            }
        };
        location
            .validate()
            .map_err(|error| FailureKind::Usage.error(error.to_string()))?;
        Ok(location)
    }

    pub(crate) fn require_unused(&self) -> Result<()> {
        let message = "--endpoint, --region and the credentials need a URL such as s3://BUCKET";
        ensure!(
            *self == BucketOptions::default(),
            FailureKind::Usage.error(message)
        );
        Ok(())
    }

    fn bucket(&self, path: &str) -> Result<Bucket> {
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let ca = self
            .endpoint_ca
            .as_ref()
            .map(|file| read_text("--endpoint-ca", file));
        Ok(Bucket {
            name: name.to_owned(),
            prefix: prefix.to_owned(),
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            ca: ca.transpose()?,
            credentials: self.credentials()?,
        })
    }

    fn credentials(&self) -> Result<Credentials> {
        if self.instance_credentials {
            return Ok(Credentials::Instance);
        }
        let id = self
            .access_key_id
            .clone()
            .or_else(|| std::env::var(KEY_ID_VARIABLE).ok());
        let secret = match &self.secret_key_file {
            Some(file) => Some(read_text("--secret-key-file", file)?),
            None => std::env::var(SECRET_VARIABLE).ok(),
        };
        let (id, secret) = id.zip(secret).ok_or_else(|| {
            FailureKind::Usage.error(format!(
                "a bucket needs --access-key-id and --secret-key-file, or {KEY_ID_VARIABLE} and \
                 {SECRET_VARIABLE}, or --instance-credentials"
            ))
        })?;
        Ok(Credentials::Key {
            id: id.trim().to_owned(),
            secret: Private(secret.trim().to_owned()),
        })
    }
}
