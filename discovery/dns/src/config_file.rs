//! Reads the JSON configuration file of mesos-dns, in which the case of a key does not matter.

use crate::Options;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{collections::BTreeMap, path::PathBuf};
use tepui_text_file::JsonFile;

/// The keys that take effect, separated by spaces.
const KEYS: &str = "zk masters mesosAuthentication mesosCredentials mesosHTTPSOn caCertFile \
    certFile keyFile domain ttl listener port httpListener httpport dnson httpon externalon \
    recurseon enumerationOn resolvers zoneResolvers timeout IPSources enforceRFC952 \
    setTruncateBit srvRecordDefaultWeight SOAMname SOARname SOARefresh SOARetry SOAExpire SOAMinttl";

/// The keys that have no effect, and why.
const IGNORED_KEYS: &[(&str, &str)] = &[
    ("refreshSeconds", "changes are published at once"),
    ("stateTimeoutSeconds", "the master streams its changes"),
    ("zkDetectionTimeout", "ZooKeeper is asked only at the start"),
    ("SOASerial", "the serial is the time of the last change"),
    ("file", "the file is named by --config"),
    ("iamConfigFile", "only basic authentication is supported"),
    ("reverseDnsOn", "reverse lookups are forwarded"),
    ("resolvSubnetFirst", "answers are shuffled"),
];

/// A configuration file. The default stands for no file.
#[derive(Default)]
pub(crate) struct ConfigFile {
    /// The values and their places, by key in lower case.
    entries: BTreeMap<String, (Value, String)>,
    /// What the operator should know about keys that have no effect.
    pub(crate) notices: Vec<String>,
}

impl ConfigFile {
    pub(crate) fn read(options: &Options) -> Result<ConfigFile> {
        let Some(path) = &options.config else {
            return Ok(ConfigFile::default());
        };
        let name = path.display().to_string();
        let text = tepui_text_file::read(path);
        ConfigFile::parse(
            &name,
            &text.with_context(|| format!("cannot read --config {name}"))?,
        )
    }

    pub(crate) fn parse(name: &str, text: &str) -> Result<ConfigFile> {
        let json = JsonFile::parse(text).map_err(|error| anyhow!("{name}: {error}"))?;
        let object = json.value.as_object();
        let mut file = ConfigFile::default();
        for (key, value) in object.with_context(|| format!("{name}: expected a JSON object"))? {
            let place = format!("{name}: line {}: {key:?}", json.line(key));
            let is_key = |it: &str| it.eq_ignore_ascii_case(key);
            if let Some((_, reason)) = IGNORED_KEYS.iter().find(|it| is_key(it.0)) {
                file.notices
                    .push(format!("{place} has no effect: {reason}"));
            } else if !KEYS.split(' ').any(is_key) {
                // mesos-dns accepts any key, so working files have leftovers.
                let hint = tepui_text_file::closest(key, KEYS.split(' '));
                let hint = hint.map(|it| format!("; did you mean {it:?}?"));
                let hint = hint.unwrap_or_default();
                file.notices
                    .push(format!("{place} is unknown and ignored{hint}"));
            } else if let Some((_, first)) = file
                .entries
                .insert(key.to_lowercase(), (value.clone(), place))
            {
                bail!("{first} is set again as {key:?}; remove one of them");
            }
        }
        Ok(file)
    }

    /// Returns the checked value of `key`, or `None` if it is missing, `null` or `""`.
    pub(crate) fn get_with<T: DeserializeOwned, U>(
        &self,
        key: &str,
        check: impl FnOnce(T) -> Result<U>,
    ) -> Result<Option<U>> {
        let entry = self.entries.get(&key.to_lowercase());
        let Some((value, place)) = entry.filter(|it| !it.0.is_null() && it.0 != "") else {
            return Ok(None);
        };
        let as_number = |error| match tepui_text_file::number(value) {
            Some(number) => T::deserialize(number).map_err(|_| error),
            None => Err(error),
        };
        let value = T::deserialize(value)
            .or_else(as_number)
            .map_err(anyhow::Error::from)
            .and_then(check);
        value
            .map(Some)
            .map_err(|error| anyhow!("{place}: {error:#}"))
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>> {
        self.get_with(key, Ok)
    }

    pub(crate) fn access(&self) -> Result<ClusterAccess> {
        let scheme = match self.get("mesosHTTPSOn")? {
            Some(true) => "https://",
            _ => "",
        };
        let masters: Vec<String> = self.get("masters")?.unwrap_or_default();
        let masters: Vec<_> = masters.iter().map(|it| format!("{scheme}{it}")).collect();
        let credentials = self.get_with("mesosCredentials", credentials)?;
        let credentials = self.get_with("mesosAuthentication", |method: String| {
            ensure!(
                method == "basic",
                "{method:?} is not supported; use \"basic\" with mesosCredentials"
            );
            credentials
                .flatten()
                .context("\"basic\" needs mesosCredentials")
        })?;
        let zk = self.get("zk")?;
        let access = ClusterAccess {
            masters: (!masters.is_empty()).then(|| masters.join(",")).or(zk),
            credentials,
            ca_file: self.get("caCertFile")?,
            cert_file: self.get("certFile")?,
            key_file: self.get("keyFile")?,
        };
        ensure!(
            access.cert_file.is_some() == access.key_file.is_some(),
            "--config: set both certFile and keyFile, or neither"
        );
        Ok(access)
    }
}

/// Reads `mesosCredentials`. No error quotes the value.
fn credentials(value: Value) -> Result<Option<(String, String)>> {
    let field = |name: &str| {
        let (_, value) = value
            .as_object()?
            .iter()
            .find(|it| it.0.eq_ignore_ascii_case(name))?;
        value.as_str().map(str::to_owned)
    };
    let pair = field("principal").zip(field("secret"));
    let pair = pair.context("expected an object with the strings \"principal\" and \"secret\"")?;
    Ok(Some(pair).filter(|it| !it.0.is_empty()))
}

/// How the configuration file says to reach the cluster.
#[derive(Clone, Default)]
pub struct ClusterAccess {
    /// A value for `--master`, from `masters` or else `zk`.
    pub masters: Option<String>,
    /// The principal and its secret.
    pub credentials: Option<(String, String)>,
    /// The CA certificates that verify the masters.
    pub ca_file: Option<PathBuf>,
    /// The client certificate.
    pub cert_file: Option<PathBuf>,
    /// The private key of the client certificate.
    pub key_file: Option<PathBuf>,
}

/// Returns the masters and credentials of the `--config` file, if there is one.
///
/// # Errors
/// The file is unreadable or invalid.
pub fn access_from_config(options: &Options) -> Result<ClusterAccess> {
    ConfigFile::read(options)?.access()
}
