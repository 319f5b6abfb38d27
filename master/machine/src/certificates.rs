//! Stores the load balancers' certificates, for those who may route their host names.

use serde::Serialize;
use tepui_auth::teams::{Directory, Level, Need};
use tepui_https::{Attempt, Certificate, Change, Key, MAX_CERTIFICATES, Origin};
use tepui_model::id::Principal;
use tepui_state::master_variables::OWNER;

use crate::machine::Machine;
use crate::operator_calls::OperatorRejection;
use crate::output::ResponseStatus::{Conflict, Forbidden, NotFound};

/// Who asks for a change.
#[derive(Clone, Copy)]
pub(crate) enum Requester<'a> {
    /// The leader's own ACME client.
    Leader,
    Client(Option<&'a Principal>),
}

/// Returns whether a principal has `level` in a team that may route all of `hosts`, or for the cluster.
pub fn has_hosts(
    directory: &Directory,
    principal: Option<&Principal>,
    level: Level,
    hosts: &[String],
) -> bool {
    let grants = directory.grants(principal.map(Principal::as_str));
    grants.permit(Need::on(None, level), &[])
        || directory.teams.iter().any(|(name, team)| {
            grants.permit(Need::Team(name, level), &[])
                && hosts
                    .iter()
                    .all(|host| team.check_hosts(name, host).is_ok())
        })
}

impl Machine {
    pub(crate) fn change_certificates(
        &mut self,
        requester: Requester<'_>,
        change: Change,
    ) -> Result<(), OperatorRejection> {
        self.require_directory_records("certificates need")?;
        match change {
            Change::Put(certificate) => self.put_certificate(requester, &certificate)?,
            Change::Remove(name) => self.remove_certificates(requester, &name)?,
            Change::Discard(name) => self.remove_record(&Key::Certificate(Origin::Acme, name)),
            Change::SetAttempt(host, Some(attempt)) => {
                self.put_record(&Key::Attempt(host), &attempt)
            }
            Change::SetAttempt(host, None) => self.remove_record(&Key::Attempt(host)),
            Change::Retry(host) => {
                self.check_hosts_of(requester, std::slice::from_ref(&host))?;
                let key = Key::Attempt(host);
                let attempt: Option<Attempt> = self.record(&key);
                let attempt = attempt.ok_or_else(|| {
                    OperatorRejection::new(NotFound, "name: no order for this host has failed")
                })?;
                self.put_record(
                    &key,
                    &Attempt {
                        retry_at: 0,
                        problem: None,
                        ..attempt
                    },
                );
            }
            Change::SetAccount(account) => {
                let attempts = Key::Attempt(String::new()).variable();
                let attempts = self.state.variables(OWNER, &attempts, None);
                for name in attempts
                    .map(|variable| variable.name.clone())
                    .collect::<Vec<_>>()
                {
                    self.write_master_variable(&name, None);
                }
                match account {
                    Some(account) => self.put_record(&Key::Account, &account),
                    None => self.remove_record(&Key::Account),
                }
            }
        }
        Ok(())
    }

    fn put_certificate(
        &mut self,
        requester: Requester<'_>,
        certificate: &Certificate,
    ) -> Result<(), OperatorRejection> {
        let (origin, name) = (certificate.origin(), certificate.name().to_owned());
        let key = Key::Certificate(origin, name.clone());
        self.check_hosts_of(requester, &certificate.hosts)?;
        let all = Key::Certificate(origin, String::new()).variable();
        match self.record::<Certificate>(&key) {
            Some(replaced) => self.check_hosts_of(requester, &replaced.hosts)?,
            None if self.state.variables(OWNER, &all, None).count() >= MAX_CERTIFICATES => {
                let message = format!(
                    "a cluster keeps at most {MAX_CERTIFICATES} such certificates; remove one"
                );
                return Err(OperatorRejection::new(Conflict, message));
            }
            None => {}
        }
        self.put_record(&key, certificate);
        if origin == Origin::Acme {
            self.remove_record(&Key::Attempt(name));
        }
        Ok(())
    }

    /// An added certificate goes first, since an issued one would be ordered again.
    fn remove_certificates(
        &mut self,
        requester: Requester<'_>,
        name: &str,
    ) -> Result<(), OperatorRejection> {
        self.check_hosts_of(requester, &[name.to_owned()])?;
        let keys =
            [Origin::Added, Origin::Acme].map(|origin| Key::Certificate(origin, name.to_owned()));
        let stored = keys
            .iter()
            .find_map(|key| Some((key, self.state.variable(OWNER, &key.variable())?)));
        let missing = "name: no certificate has this as its first host name; `tepui certificate list` shows them";
        let (key, _) = stored.ok_or_else(|| OperatorRejection::new(NotFound, missing))?;
        if let Some(certificate) = self.record::<Certificate>(key) {
            self.check_hosts_of(requester, &certificate.hosts)?;
        }
        self.remove_record(key);
        Ok(())
    }

    fn check_hosts_of(
        &self,
        requester: Requester<'_>,
        hosts: &[String],
    ) -> Result<(), OperatorRejection> {
        let (Requester::Client(principal), Some(directory)) =
            (requester, self.config.authorizer.teams())
        else {
            return Ok(());
        };
        if has_hosts(directory, principal, Level::Deployer, hosts) {
            return Ok(());
        }
        let message = format!(
            "this needs a deployer of a team that may route {}; an operator can allow that with `tepui team update --hosts`",
            hosts.join(", ")
        );
        Err(OperatorRejection::new(Forbidden, message))
    }

    fn record<T: serde::de::DeserializeOwned>(&self, key: &Key) -> Option<T> {
        serde_json::from_slice(&self.state.variable(OWNER, &key.variable())?.value).ok()
    }

    fn put_record(&mut self, key: &Key, record: &impl Serialize) {
        let json = serde_json::json!(record).to_string();
        self.write_master_variable(&key.variable(), Some(json.into_bytes()));
    }

    fn remove_record(&mut self, key: &Key) {
        self.write_master_variable(&key.variable(), None);
    }
}
