//! Authentication, authorization, TLS, CSRF protection and the audit log.

pub mod access;
pub mod accounts;
pub mod acl_file;
pub mod audit;
pub mod certificates;
pub mod csrf;
pub(crate) mod failed_logins;
pub(crate) mod login_throttle;
pub mod sso;
pub mod teams;
pub mod tls;
pub mod unlisted_clients;
