//! The contract between the masters and the schedulers. It is pure, and depends on neither.
//!
//! - [`scheduler`]: the kinds of built-in schedulers, and the features that any framework can ask for;
//! - [`owner`]: the service or job that a task belongs to;
//! - [`demand`] and [`request`]: waiting work and its priority, as a framework states it;
//! - [`constraint`], [`room`] and [`runtimes`]: where that work fits;
//! - [`placement`]: where it fits best;
//! - [`offers`]: what the master adds to offers;
//! - [`image_digest`]: which image a task runs;
//! - [`results`]: the files that a job's task leaves behind;
//! - [`chunk`]: a task that runs several indexes of an array;
//! - [`services`] and [`jobs`]: the records that a scheduler keeps, and that masters read;
//! - [`alert`]: how both describe a problem.

pub mod alert;
pub mod backup_policy;
pub mod chunk;
pub mod constraint;
pub mod demand;
pub mod encoded;
pub mod gang;
pub mod hardware;
pub mod image_digest;
pub mod jobs;
pub mod networks;
pub mod offers;
pub mod owner;
pub mod placement;
pub mod request;
pub mod results;
pub mod room;
pub mod scheduler;
pub mod service_address;
pub mod services;
pub mod short_names;
pub mod zones;

/// Which agents can run which images.
pub use tepui_image_runtimes as runtimes;
