//! Tests job definitions, from parsing a request to serializing the response.

mod extensions;
mod harness;
mod recorded;
mod service_spelling;
