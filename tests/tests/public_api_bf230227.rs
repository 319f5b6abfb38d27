//! Uses the items that the public Rust crates gained in release bf230227, which is version 0.2.0.
//!
//! Never edit this file: a compile error here is a compile error in a user's program, so fix the
//! crate. The test is that it compiles; nothing in it runs.

#![allow(dead_code, deprecated, clippy::all)]

mod scheduler_api {
    use tepui_scheduler_api::{
        Result,
        state::{Elected, Lease, Options, State},
    };

    fn state_service(options: Options, elected: &Elected) -> Result<Vec<String>> {
        let _: &Lease = elected.lease();
        let state: State = State::with_label(options, "label")?;
        Ok(state.masters())
    }
}

mod operator_api {
    use tepui_operator_api::Api;

    fn learn_masters(api: Api) -> Api {
        api.on_masters(|_masters: &[String]| {})
    }
}

mod model {
    use tepui_model::bounded_regex;

    fn patterns() -> Result<(), String> {
        bounded_regex::check_case_folding("pattern", true)
    }
}

mod tls {
    fn errors(error: &(dyn std::error::Error + 'static)) -> bool {
        tepui_tls::is_tls_failure(error)
    }
}
