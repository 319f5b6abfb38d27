//! Tests the on-disk format of the Docker log cursor, the runtime file `cursor`, and of the list
//! of pulled images.

use super::LogCursor;
use crate::docker::images::PulledImage;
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

#[test]
fn pulled_images_round_trip_and_cover_every_field() {
    let coverage = Coverage::default();
    for sample in samples_of("pulled-images.json") {
        sample.assert_serialized(&coverage.read::<Vec<PulledImage>>(&sample.value));
    }
    coverage.assert_complete();
}
