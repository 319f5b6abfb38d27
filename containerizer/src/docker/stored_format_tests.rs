//! Tests the on-disk format of the Docker log cursor, the runtime file `cursor`.

use super::LogCursor;
use crate::stored_format_tests::samples_of;
use tepui_format_test::Coverage;

#[test]
fn log_cursor_round_trips_and_covers_every_field() {
    let coverage = Coverage::default();
    for sample in samples_of("cursor") {
        sample.assert_serialized(&coverage.read::<LogCursor>(&sample.value));
    }
    coverage.assert_complete();
}
