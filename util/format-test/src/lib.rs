//! Test support for stored formats and for the generated parts of the manual
//! ([`assert_generated`]). Used as a dev-dependency only.
//!
//! A crate that stores JSON keeps golden [`Sample`]s in `tests/golden/stored_format.jsonl`. Its test
//! reads each sample, writes it again and compares, so renaming or removing a field fails.
//! [`Coverage`] also fails the test if a field or variant is in no sample. Types that serde does
//! not describe use [`assert_fields_vary`] and [`assert_variants!`] for that.
//!
//! # Changing a stored type
//!
//! - Never edit or remove the `value` of a sample: a release has stored it.
//! - For a new field or variant, append a sample that uses it.
//! - If an old sample is now written differently, put the new form in its `rewritten` key. The
//!   previous release must be able to read that form; otherwise raise the format version.

mod coverage;
mod handwritten;
mod manual;
mod sample;
mod tracer;

pub use coverage::Coverage;
pub use handwritten::assert_fields_vary;
pub use manual::{assert_generated, command_reference, markdown_table, metrics_table};
pub use sample::{Sample, samples};
