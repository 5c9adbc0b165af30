//! The due times of intervals and cron expressions.

use stream::{InvalidTiming, Timing};

fn ms(time: &str) -> u64 {
    time.parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64
}

fn upcoming(timing: &Timing, from_ms: u64) -> impl Iterator<Item = u64> {
    std::iter::successors(timing.next_after(from_ms), |last_ms| timing.next_after(*last_ms))
}

/// The next times in UTC, without their year.
fn times(cron: &str, zone: &str, from: &str, count: usize) -> Vec<String> {
    let timing = Timing::of_cron(cron, zone, ms(from)).unwrap_or_else(|error| panic!("{cron}: {error:?}"));
    let text = |ms| jiff::Timestamp::from_millisecond(ms as i64).unwrap().to_string()[5..16].to_owned();
    upcoming(&timing, ms(from)).take(count).map(text).collect()
}

#[test]
fn the_usual_spellings_mean_the_same() {
    let from = "2027-01-04T12:00:00.5Z";
    for (usual, others) in [
        ("0 0 * * *", &["@daily", "@DAILY", "@midnight", " 0\t0  * * *\r\n", "00 00 * * ?"][..]),
        ("30 6 * 1,2 1-5", &["30 6 * jan,FEB mon-fri", "30 6 * January-Feb Mon-FRIDAY"]),
        ("0 0 * * 0", &["0 0 * * 7", "0 0 * * sun", "@weekly"]),
        ("0 0 * * 0,6", &["0 0 * * sat-sun", "0 0 * * 6-7"]),
        ("0 9 * * mon", &["0 9 */1 * mon", "0 9 */01 * mon", "0 9 */1,5 * mon"]),
        ("0 9 1 * *", &["0 9 1 * */1", "0 9 1 * ?/1"]),
        ("0,20,40 * * * *", &["*/20 * * * *", "0/20 * * * *", "0-59/20 * * * *"]),
    ] {
        for other in others {
            assert_eq!(times(other, "utc", from, 9), times(usual, "UTC", from, 9), "{other}");
        }
    }
    assert_eq!(times("0 0 6 * fri", "UTC", from, 2), ["01-06T00:00", "01-08T00:00"]);
    assert_eq!(times("0 0 L * *", "UTC", from, 2), ["01-31T00:00", "02-28T00:00"]);
    assert_eq!(times("0 0 * * fri#2", "UTC", from, 1), ["01-08T00:00"]);
    assert_eq!(times("0 12 * * *", "UTC", from, 1), ["01-05T12:00"]);
}

#[test]
fn a_change_of_the_clocks_neither_skips_nor_repeats_a_fixed_time() {
    let (spring, autumn) = ("2027-03-27T23:45:00Z", "2027-10-30T23:45:00Z");
    let berlin = |cron, from, count| times(cron, "Europe/Berlin", from, count);
    assert_eq!(berlin("30 2 * * *", spring, 2), ["03-28T01:00", "03-29T00:30"]);
    assert_eq!(berlin("0 2,14 * * *", spring, 2), ["03-28T01:00", "03-28T12:00"]);
    assert_eq!(berlin("30 * * * *", spring, 2), ["03-28T00:30", "03-28T01:30"]);
    assert_eq!(berlin("30 2 * * *", autumn, 2), ["10-31T00:30", "11-01T01:30"]);
    assert_eq!(berlin("30 * * * *", autumn, 3), ["10-31T00:30", "10-31T01:30", "10-31T02:30"]);
    assert_eq!(berlin("30 0/1 * * *", autumn, 3), berlin("30 * * * *", autumn, 3));
    assert_eq!(berlin("30 0-23/1 * * *", spring, 3), berlin("30 * * * *", spring, 3));
    // The leader continues from its own time, which may lie in the second pass.
    assert_eq!(berlin("30 2 * * *", "2027-10-31T01:10:00Z", 1), ["11-01T01:30"]);
}

/// Walks through the minutes of the zones' clocks, around changes that skip or repeat a day's first or last minutes.
#[test]
fn a_change_of_the_clocks_at_midnight_keeps_each_time_on_its_day() {
    const MINUTE_MS: u64 = 60_000;
    const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
    type Matches = fn(jiff::civil::DateTime) -> bool;
    let expressions: [(&str, bool, Matches); 8] = [
        ("0 0 * * *", true, |at| (at.hour(), at.minute()) == (0, 0)),
        ("30 0 * * *", true, |at| (at.hour(), at.minute()) == (0, 30)),
        ("30 23 * * *", true, |at| (at.hour(), at.minute()) == (23, 30)),
        ("0 0,1,23 * * *", true, |at| matches!((at.hour(), at.minute()), (0 | 1 | 23, 0))),
        ("0 0 * * sun", true, |at| {
            (at.weekday().to_sunday_zero_offset(), at.hour(), at.minute()) == (0, 0, 0)
        }),
        ("30 23 * * sat", true, |at| {
            (at.weekday().to_sunday_zero_offset(), at.hour(), at.minute()) == (6, 23, 30)
        }),
        ("*/30 * * * sat", false, |at| at.weekday().to_sunday_zero_offset() == 6 && at.minute() % 30 == 0),
        ("*/20 0 * * *", false, |at| at.hour() == 0 && at.minute() % 20 == 0),
    ];
    for (zone, change) in [
        ("America/Santiago", "2024-04-07T03:00:00Z"),
        ("America/Santiago", "2024-09-08T04:00:00Z"),
        ("America/Havana", "2024-03-10T05:00:00Z"),
        ("America/Havana", "2024-11-03T05:00:00Z"),
        ("America/Nuuk", "2024-03-31T01:00:00Z"),
        ("America/Nuuk", "2024-10-27T01:00:00Z"),
        ("Africa/Cairo", "2024-04-25T22:00:00Z"),
        ("Africa/Cairo", "2024-10-31T21:00:00Z"),
    ] {
        let rules = jiff::tz::TimeZoneDatabase::bundled().get(zone).unwrap();
        let clock = |ms: u64| rules.to_datetime(jiff::Timestamp::from_millisecond(ms as i64).unwrap());
        let next_minute = |at: jiff::civil::DateTime| at + jiff::SignedDuration::from_mins(1);
        assert_ne!(next_minute(clock(ms(change) - MINUTE_MS)), clock(ms(change)), "{zone} has no change");
        let (from_ms, until_ms) = (ms(change) - DAY_MS, ms(change) + DAY_MS);
        for (cron, is_fixed, matches) in expressions {
            let (mut expected, mut unseen) = (Vec::new(), next_minute(clock(from_ms)));
            for at_ms in (from_ms + MINUTE_MS..until_ms).step_by(MINUTE_MS as usize) {
                // A fixed time is due when the clock first reaches or passes it.
                let mut is_passed = false;
                while unseen <= clock(at_ms) {
                    (is_passed, unseen) = (is_passed || matches(unseen), next_minute(unseen));
                }
                expected.extend(if is_fixed { is_passed } else { matches(clock(at_ms)) }.then_some(at_ms));
            }
            let timing = Timing::of_cron(cron, zone, from_ms).unwrap();
            // The leader may look at any moment.
            for after_ms in
                (ms(change) - DAY_MS / 8..ms(change) + DAY_MS / 8).step_by(10 * MINUTE_MS as usize)
            {
                assert_eq!(
                    timing.next_after(after_ms).filter(|due_ms| *due_ms < until_ms).map(clock),
                    expected.iter().copied().find(|due_ms| *due_ms > after_ms).map(clock),
                    "{cron} in {zone} after {}",
                    clock(after_ms)
                );
            }
            let times = upcoming(&timing, from_ms).take_while(|due_ms| *due_ms < until_ms);
            assert_eq!(Vec::from_iter(times), expected, "{cron} in {zone} at {change}");
        }
    }
}

#[test]
fn an_invalid_timing_names_its_field() {
    for (cron, zone, field, words) in [
        ("60 * * * *", "UTC", "cron", "the minute, \"60\""),
        ("0 24 * * *", "UTC", "cron", "the hour"),
        ("0 0 0 * *", "UTC", "cron", "the day of the month"),
        ("0 0 * foo *", "UTC", "cron", "the month"),
        ("0 0 * * 8", "UTC", "cron", "the day of the week"),
        ("*/0 * * * *", "UTC", "cron", "the minute"),
        ("*/90 * * * *", "UTC", "cron", "a step above 60"),
        ("0 0 0 * * *", "UTC", "cron", "and has 6"),
        ("", "UTC", "cron", "and has 0"),
        ("@reboot", "UTC", "cron", "is unknown"),
        ("0 0 30 2 *", "UTC", "cron", "no day"),
        ("0 0 * * *", "Europe/Berlim", "zone", "IANA"),
        ("0 0 * * *", "Etc/Unknown", "zone", "IANA"),
    ] {
        let InvalidTiming { field: named, reason } = Timing::of_cron(cron, zone, 0).expect_err(cron);
        assert!(named == field && reason.contains(words), "{cron} in {zone}: {named}: {reason}");
    }
}

#[test]
fn no_expression_panics_and_all_times_rise() {
    let pieces = [
        "*", "0", "1", "5", "7", "31", "59", "255", "99999", "/", "-", ",", "#", "L", "W", "?", "+", "mon",
        "é",
    ];
    let mut dice = fastrand::Rng::with_seed(1);
    for _ in 0..3_000 {
        let mut field = || match dice.usize(..8) {
            0..4 => "*".to_owned(),
            length => (3..length).map(|_| dice.choice(pieces).unwrap()).collect(),
        };
        let cron = [(); 5].map(|()| field()).join(" ");
        let from_ms = dice.u64(..1 << 42);
        if let Ok(timing) = Timing::of_cron(&cron, "America/Santiago", from_ms) {
            let all = Vec::from_iter([from_ms].into_iter().chain(upcoming(&timing, from_ms).take(3)));
            assert!(all.len() == 4 && all.is_sorted_by(|one, next| one < next), "{cron}: {all:?}");
            assert_eq!(timing.next_after(u64::MAX), None);
        }
    }
}
