//! Tests both daylight saving transitions in four time zones, leap days, month ends and historical
//! zone changes.

use super::{at, schedule, upcoming};
use tepui_chronos_machine::{Schedule, schedule::ExcludedDays};
use tepui_framework_machine::Timestamp;

/// Asserts the next three due times of each schedule, submitted at `now`.
fn assert_due_times(zone: &str, now: &str, cases: &[(&str, [&str; 3])]) {
    for (text, expected) in cases {
        let schedule = schedule(text, zone, now);
        assert_eq!(upcoming(&schedule, now, 3), expected, "{text} in {zone}");
    }
}

#[test]
fn dst_start_skips_an_hour() {
    let rome = [
        // `P1D` is a calendar day, so the job returns to its usual wall-clock time.
        (
            "R/2026-03-28T02:30:00+01:00/P1D",
            [
                "2026-03-28T02:30+01:00",
                "2026-03-29T03:30+02:00",
                "2026-03-30T02:30+02:00",
            ],
        ),
        // `PT24H` is elapsed time, so the wall-clock time shifts.
        (
            "R/2026-03-28T02:30:00+01:00/PT24H",
            [
                "2026-03-28T02:30+01:00",
                "2026-03-29T03:30+02:00",
                "2026-03-30T03:30+02:00",
            ],
        ),
        // A cron job runs at the end of the skipped hour.
        (
            "30 2 * * *",
            [
                "2026-03-28T02:30+01:00",
                "2026-03-29T03:00+02:00",
                "2026-03-30T02:30+02:00",
            ],
        ),
    ];
    assert_due_times("Europe/Rome", "2026-03-27T12:00:00Z", &rome);
    let rome = [
        (
            "R/2026-03-29T01:30:00+01:00/PT30M",
            [
                "2026-03-29T01:30+01:00",
                "2026-03-29T03:00+02:00",
                "2026-03-29T03:30+02:00",
            ],
        ),
        (
            "*/30 * * * *",
            [
                "2026-03-29T01:30+01:00",
                "2026-03-29T03:00+02:00",
                "2026-03-29T03:30+02:00",
            ],
        ),
    ];
    assert_due_times("Europe/Rome", "2026-03-29T00:10:00Z", &rome);
    let new_york = [
        (
            "R/2026-03-07T02:30/P1D",
            [
                "2026-03-07T02:30-05:00",
                "2026-03-08T03:30-04:00",
                "2026-03-09T02:30-04:00",
            ],
        ),
        (
            "0,30 2 * * *",
            [
                "2026-03-07T02:00-05:00",
                "2026-03-07T02:30-05:00",
                "2026-03-08T03:00-04:00",
            ],
        ),
    ];
    assert_due_times("America/New_York", "2026-03-06T12:00:00Z", &new_york);
    // Lord Howe Island shifts by 30 minutes, in October.
    let lord_howe = [
        (
            "R/2026-10-03T02:15/P1D",
            [
                "2026-10-03T02:15+10:30",
                "2026-10-04T02:45+11:00",
                "2026-10-05T02:15+11:00",
            ],
        ),
        (
            "15 2 * * *",
            [
                "2026-10-03T02:15+10:30",
                "2026-10-04T02:30+11:00",
                "2026-10-05T02:15+11:00",
            ],
        ),
    ];
    assert_due_times("Australia/Lord_Howe", "2026-10-02T00:00:00Z", &lord_howe);
    // Havana skips midnight.
    let havana = [
        (
            "R/2026-03-07/P1D",
            [
                "2026-03-07T00:00-05:00",
                "2026-03-08T01:00-04:00",
                "2026-03-09T00:00-04:00",
            ],
        ),
        (
            "@daily",
            [
                "2026-03-07T00:00-05:00",
                "2026-03-08T01:00-04:00",
                "2026-03-09T00:00-04:00",
            ],
        ),
    ];
    assert_due_times("America/Havana", "2026-03-06T12:00:00Z", &havana);
}

#[test]
fn dst_end_repeats_an_hour() {
    let rome = [
        (
            "R/2026-10-24T02:30:00+02:00/P1D",
            [
                "2026-10-24T02:30+02:00",
                "2026-10-25T02:30+02:00",
                "2026-10-26T02:30+01:00",
            ],
        ),
        (
            "30 2 * * *",
            [
                "2026-10-24T02:30+02:00",
                "2026-10-25T02:30+02:00",
                "2026-10-26T02:30+01:00",
            ],
        ),
    ];
    assert_due_times("Europe/Rome", "2026-10-23T12:00:00Z", &rome);
    let rome = [
        (
            "R/2026-10-25T02:00:00+02:00/PT1H",
            [
                "2026-10-25T02:00+02:00",
                "2026-10-25T02:00+01:00",
                "2026-10-25T03:00+01:00",
            ],
        ),
        // The offset selects the second occurrence of 02:00.
        (
            "R/2026-10-25T02:00:00+01:00/PT1H",
            [
                "2026-10-25T02:00+01:00",
                "2026-10-25T03:00+01:00",
                "2026-10-25T04:00+01:00",
            ],
        ),
        (
            "0 * * * *",
            [
                "2026-10-25T02:00+02:00",
                "2026-10-25T02:00+01:00",
                "2026-10-25T03:00+01:00",
            ],
        ),
    ];
    assert_due_times("Europe/Rome", "2026-10-24T23:10:00Z", &rome);
    let new_york = [(
        "R/2026-10-31T01:30/P1D",
        [
            "2026-10-31T01:30-04:00",
            "2026-11-01T01:30-04:00",
            "2026-11-02T01:30-05:00",
        ],
    )];
    assert_due_times("America/New_York", "2026-10-30T12:00:00Z", &new_york);
    let lord_howe = [(
        "45 1 * * *",
        [
            "2026-04-04T01:45+11:00",
            "2026-04-05T01:45+11:00",
            "2026-04-06T01:45+10:30",
        ],
    )];
    assert_due_times("Australia/Lord_Howe", "2026-04-03T00:00:00Z", &lord_howe);
    let havana = [(
        "R/2024-11-02T00:30/P1D",
        [
            "2024-11-02T00:30-04:00",
            "2024-11-03T00:30-04:00",
            "2024-11-04T00:30-05:00",
        ],
    )];
    assert_due_times("America/Havana", "2024-11-01T12:00:00Z", &havana);
}

#[test]
fn months_and_years_keep_the_day_of_the_first_start() {
    let cases = [
        (
            "R/2026-01-31/P1M",
            [
                "2026-01-31T00:00Z",
                "2026-02-28T00:00Z",
                "2026-03-31T00:00Z",
            ],
        ),
        (
            "0 0 L * *",
            [
                "2026-01-31T00:00Z",
                "2026-02-28T00:00Z",
                "2026-03-31T00:00Z",
            ],
        ),
        (
            "0 12 15W * *",
            [
                "2026-01-15T12:00Z",
                "2026-02-16T12:00Z",
                "2026-03-16T12:00Z",
            ],
        ),
        (
            "0 9 * * TUE#2",
            [
                "2026-01-13T09:00Z",
                "2026-02-10T09:00Z",
                "2026-03-10T09:00Z",
            ],
        ),
        (
            "0 0 29 2 *",
            [
                "2028-02-29T00:00Z",
                "2032-02-29T00:00Z",
                "2036-02-29T00:00Z",
            ],
        ),
        (
            "30 0 1 JAN-MAR *",
            [
                "2026-02-01T00:30Z",
                "2026-03-01T00:30Z",
                "2027-01-01T00:30Z",
            ],
        ),
        (
            "15 30 6 * * 5L",
            [
                "2026-01-30T06:30:15.000Z",
                "2026-02-27T06:30:15.000Z",
                "2026-03-27T06:30:15.000Z",
            ],
        ),
    ];
    assert_due_times("UTC", "2026-01-02T00:00:00Z", &cases);
    // The latest past occurrence, February 28, is due immediately. The next leap year returns to
    // February 29.
    let leap_day = schedule("R/2024-02-29T06:00:00Z/P1Y", "", "2026-12-17T00:00:00Z");
    assert_eq!(leap_day.next_due(), Some(at("2026-02-28T06:00:00Z")));
    let expected = [
        "2026-12-17T00:00Z",
        "2027-02-28T06:00Z",
        "2028-02-29T06:00Z",
    ];
    assert_eq!(upcoming(&leap_day, "2026-12-17T00:00:00Z", 3), expected);
}

#[test]
fn historical_zone_rules_apply() {
    // Samoa skipped December 30, 2011: there is one run fewer and no duplicate.
    let apia = [(
        "R/2011-12-29T10:00/P1D",
        [
            "2011-12-29T10:00-10:00",
            "2011-12-31T10:00+14:00",
            "2012-01-01T10:00+14:00",
        ],
    )];
    assert_due_times("Pacific/Apia", "2011-12-29T00:00:00Z", &apia);
    // Brazil last started daylight saving time in 2018.
    for (year, second) in [("2018", "-02:00"), ("2019", "-03:00")] {
        let now = format!("{year}-11-02T00:00:00Z");
        let daily = schedule(
            &format!("R/{year}-11-03T10:00/P1D"),
            "America/Sao_Paulo",
            &now,
        );
        let expected = [
            format!("{year}-11-03T10:00-03:00"),
            format!("{year}-11-04T10:00{second}"),
        ];
        assert_eq!(upcoming(&daily, &now, 2), expected);
    }
}

#[test]
fn exclusions_and_end_use_schedule_zone() {
    let now = "2026-12-23T00:00:00Z";
    let holidays = ["SAT", "SUN", "12-25", "2026-12-28/2027-01-01"];
    let days = ExcludedDays::parse(&holidays).unwrap();
    let daily = schedule("R4/2026-12-23T07:30/P1D", "Europe/Rome", now);
    let daily = daily.with_excluded_days(days).unwrap();
    let expected = [
        "2026-12-23T07:30+01:00",
        "2026-12-24T07:30+01:00",
        "2027-01-04T07:30+01:00",
        "2027-01-05T07:30+01:00",
    ];
    assert_eq!(upcoming(&daily, now, 9), expected);
    let until_monday = daily.with_end("2027-01-04").unwrap();
    assert_eq!(upcoming(&until_monday, now, 9), expected[..3]);
    let until_then = until_monday.with_end("2027-01-04T07:29:59").unwrap();
    assert_eq!(upcoming(&until_then, now, 9), expected[..2]);
}

#[test]
fn long_excluded_range_is_skipped_in_one_step() {
    let now = "2026-12-23T00:00:00Z";
    let daily = schedule("R/2026-12-23T07:30/P1D", "", now);
    let exclude = |text: &str| {
        daily
            .clone()
            .with_excluded_days(ExcludedDays::parse(&[text]).unwrap())
    };
    // Both ranges exceed the limit for day-by-day search. The second one covers the entire past.
    let late = exclude("2026-12-01/2086-12-31").unwrap();
    assert_eq!(upcoming(&late, now, 1), ["2087-01-01T07:30Z"]);
    let soon = exclude("0000-01-01/2026-12-31").unwrap();
    assert_eq!(upcoming(&soon, now, 1), ["2027-01-01T07:30Z"]);
    assert!(exclude("2026-12-01/9999-12-31").is_err());
}

/// A naive search would compare each of 700,000 days with 1,000 entries.
#[test]
fn many_excluded_days_stay_within_search_budget() {
    let now = "2026-12-23T00:00:00Z";
    let day = |it: i64| Timestamp(it * 86_400_000).to_string();
    let year = (0..366).map(|it| day(it + 10_957)[5..10].to_owned());
    let year = year.filter(|it| it != "02-29");
    let dates = (0..600).map(|it| day(it + 20_000)[..10].to_owned());
    let days: Vec<String> = year.chain(dates).collect();
    let daily = schedule("R/2026-12-23T07:30/P1D", "", now);
    let leap_days = daily
        .with_excluded_days(ExcludedDays::parse(&days).unwrap())
        .unwrap();
    assert_eq!(upcoming(&leap_days, now, 1), ["2028-02-29T07:30Z"]);
    assert!(leap_days.upcoming_runs(at(now)).nth(500).is_some());
}

#[test]
fn start_may_be_partial_or_omitted() {
    let now = "2026-12-17T12:00:00.500Z";
    // An empty start means now, a time without a date means its next occurrence, and a period that
    // is not positive runs once.
    for (text, expected) in [
        (
            "R//PT10M",
            &["2026-12-17T12:00:00.500Z", "2026-12-17T12:09:59.500Z"][..],
        ),
        ("R/T05:50Z/P1D", &["2026-12-18T05:50Z", "2026-12-19T05:50Z"]),
        ("R/T13Z/P1D", &["2026-12-17T13:00Z", "2026-12-18T13:00Z"]),
        ("R/2040/P", &["2040-01-01T00:00Z"]),
        ("R/2040/P-1D", &["2040-01-01T00:00Z"]),
        ("R0//P", &[]),
        (
            "R1/2014-10-07T04:30:00Z/PT2S",
            &["2026-12-17T12:00:00.500Z"],
        ),
    ] {
        assert_eq!(
            upcoming(&schedule(text, "", now), now, 2),
            expected,
            "{text}"
        );
    }
}

#[test]
fn invalid_or_unsatisfiable_cron_is_rejected() {
    for text in [
        "0 0 30 2 *",
        "* * * 31 2,4,6,9,11 *",
        "60 * * * *",
        "0 0 * *",
        "0 0 0 * * * 2027",
    ] {
        let parsed = Schedule::parse(text, "Europe/Rome", at("2026-12-17T12:00:00Z"));
        assert!(parsed.is_err(), "{text}");
    }
    let parsed = Schedule::parse("0 0 29 2 +MON", "", at("2026-12-17T12:00:00Z")).unwrap();
    assert_eq!(parsed.next_due(), Some(at("2044-02-29T00:00:00Z")));
}
