//! Tests the stored format of the check state in the runtime file `checks`.

use super::checkpoint::CheckCheckpoint;
use crate::stored_format_tests::samples_of;
use tepui_format_test::Coverage;

#[test]
fn check_state_round_trips_and_covers_every_field() {
    let coverage = Coverage::default();
    for sample in samples_of("checks") {
        sample.assert_serialized(&coverage.read::<CheckCheckpoint>(&sample.value));
    }
    coverage.assert_complete();
}
