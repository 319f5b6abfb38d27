//! Makes the keys, CAs and certificates of a cluster that `tepui init` has started.
//!
//! # Invariants
//!
//! - A certificate's names come from the host's record. A host chooses only the key.
//! - Each new CA is also signed by the one before it, so hosts can renew in any order.

mod pinning;
#[cfg(test)]
mod tests;

pub use pinning::{pin, pinned_client};

use anyhow::{Context as _, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth},
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SerialNumber,
    SignatureAlgorithm, date_time_ymd,
};
use rustls::pki_types::DnsName;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_auth::hosts::{
    Authority, Ca, Host, Role,
    protocol::{Issuance, Issued},
};

const CA_SECONDS: u64 = 3650 * 86_400;
/// A certificate is valid from this long ago, for the hosts whose clocks are behind.
const BACKDATING_SECONDS: u64 = 3600;
const FIRST_OPERATOR_SECONDS: u64 = 600;
/// A client can miss this many rotations.
const MAX_CHAIN_LENGTH: usize = 4;

/// Returns a new private key in PEM format.
///
/// # Errors
/// The system has no source of randomness.
pub fn new_key() -> Result<String> {
    Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_pem())
}

/// Returns the public part of a key from [`new_key`], as [`issue`] takes it.
///
/// # Errors
/// The key is damaged.
pub fn public_key(private_key: &str) -> Result<String> {
    Ok(hex::encode(KeyPair::from_pem(private_key)?.der_bytes()))
}

/// An uncompressed point of P-256.
struct PublicKey([u8; 65]);

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

fn params(common_name: &str, names: Vec<String>, now: u64, life: u64) -> Result<CertificateParams> {
    let time = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    (params.distinguished_name).push(DnType::CommonName, common_name);
    params.not_before = time(now.saturating_sub(BACKDATING_SECONDS));
    params.not_after = time(now + life);
    // The default follows from the key, and browsers refuse a repeated number.
    params.serial_number = Some(SerialNumber::from_slice(&rand::random::<[u8; 16]>()));
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn ca_params(name: &str, now: u64) -> Result<CertificateParams> {
    let mut params = params(name, Vec::new(), now, CA_SECONDS)?;
    // Clients keep a CA for years, so it must be valid even if the clock was ahead when it was made.
    params.not_before = date_time_ymd(2000, 1, 1);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

fn issuer(ca: &Ca) -> Result<Issuer<'static, KeyPair>> {
    let key = KeyPair::from_pem(&ca.key).context("the CA's key is damaged")?;
    Ok(Issuer::new(ca_params(&ca.name, 0)?, key))
}

fn new_ca(title: &str, previous: Option<&Ca>, now: u64) -> Result<Ca> {
    let name = format!("{title} {:08x}", rand::random::<u32>());
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let root = ca_params(&name, now)?.self_signed(&key)?.pem();
    let chain = match previous {
        None => vec![root.clone()],
        Some(previous) => {
            let link = ca_params(&name, now)?.signed_by(&key, &issuer(previous)?)?;
            let chain = std::iter::once(link.pem()).chain(previous.chain.iter().cloned());
            chain.take(MAX_CHAIN_LENGTH).collect()
        }
    };
    Ok(Ca {
        name,
        key: key.serialize_pem(),
        root,
        chain,
        previous_root: previous.map(|it| it.root.clone()),
    })
}

/// Returns a cluster's first CAs, or those that replace `previous`.
///
/// # Errors
/// The previous keys are damaged.
pub fn new_authority(
    previous: Option<&Authority>,
    certificate_seconds: u64,
    now: u64,
) -> Result<Authority> {
    Ok(Authority {
        generation: previous.map_or(0, |it| it.generation) + 1,
        certificate_seconds,
        cluster: new_ca("Tepui CA", previous.map(|it| &it.cluster), now)?,
        peers: new_ca("Tepui Raft CA", previous.map(|it| &it.peers), now)?,
    })
}

fn sign(ca: &Ca, mut params: CertificateParams, public_key: &str) -> Result<String> {
    let mut key = PublicKey([0; 65]);
    hex::decode_to_slice(public_key, &mut key.0).context("keys: expected a point of P-256")?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = if params.subject_alt_names.is_empty() {
        vec![ClientAuth]
    } else {
        vec![ClientAuth, ServerAuth]
    };
    Ok(params.signed_by(&key, &issuer(ca)?)?.pem() + &ca.chain.concat())
}

/// Returns the names of a master besides its address. Its host chooses them, which gives it nothing:
/// it has the CA's key.
fn master_names(host: &Host) -> BTreeSet<String> {
    // Some clients refuse a whole certificate that has a malformed name.
    let own = host.alias().filter(|name| DnsName::try_from(*name).is_ok());
    let given = host.names.iter().cloned();
    given.chain(own.map(str::to_owned)).collect()
}

/// Issues the certificates that a host may have, for those roles that `keys` has.
///
/// # Errors
/// A key is invalid.
pub fn issue(
    authority: &Authority,
    (id, host): (&str, &Host),
    keys: &BTreeMap<Role, String>,
    now: u64,
) -> Result<Issued> {
    let mut certificates = BTreeMap::new();
    for (role, key) in host.roles().filter_map(|it| Some((it, keys.get(&it)?))) {
        let address = std::iter::once(host.address.to_string());
        let names = match role {
            Role::Master => address.chain(master_names(host)).collect(),
            Role::Peer | Role::Marathon | Role::Chronos | Role::Agent => address.collect(),
            Role::Dns | Role::Operator | Role::Lb => Vec::new(),
        };
        let ca = match role {
            Role::Peer => &authority.peers,
            _ => &authority.cluster,
        };
        let life = authority.certificate_seconds;
        let params = params(&role.common_name(id), names, now, life)?;
        certificates.insert(role, sign(ca, params, key)?);
    }
    let generation = authority.generation;
    Ok(Issued {
        issuance: Issuance {
            generation,
            at: now,
        },
        certificates,
    })
}

/// Issues a short-lived certificate of the user `operator`, with which a host makes itself the first
/// member.
///
/// # Errors
/// A key is invalid.
pub fn issue_first_operator(authority: &Authority, public_key: &str, now: u64) -> Result<String> {
    let name = Role::Operator.name();
    let params = params(name, Vec::new(), now, FIRST_OPERATOR_SECONDS)?;
    sign(&authority.cluster, params, public_key)
}
