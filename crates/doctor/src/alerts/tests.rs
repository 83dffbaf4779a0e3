use super::*;
use proptest::prelude::*;

const TIMING: Timing = Timing { every_ms: 1, fire_after_ms: 2, resolve_after_ms: 3, group_ms: 2 };

/// Plays one examination for each letter: `w` warning, `e` error, `.` fine, `?` unknown; `|` restarts control. The
/// receiver is down for the first `down` letters. Returns what it is told at each: `W`, `E`, `O` (resolved), or `x` for
/// a failed attempt.
fn play(script: &str, down: usize) -> String {
    let mut alerts = Alerts::new(TIMING, ["hook"], Vec::new());
    let step = |(at, letter)| {
        let mut report = Report::default();
        match letter {
            'w' => report.findings.push(Check::Disk.warning("a", &format!("{at} MiB"), "")),
            'e' => report.findings.push(Check::Disk.error("a", "", "")),
            '?' => report.unknown.extend(["a".to_owned()]),
            '|' => {
                let stored = serde_json::to_string(&alerts.all()).unwrap();
                alerts = Alerts::new(TIMING, ["hook"], serde_json::from_str(&stored).unwrap());
                return ' ';
            }
            _ => {}
        }
        alerts.observe(&report, 0);
        let Some(due) = alerts.due("hook").pop() else { return ' ' };
        if at < down {
            alerts.failed("hook");
            return 'x';
        }
        alerts.delivered("hook");
        due.level.as_str().to_uppercase().remove(0)
    };
    script.char_indices().map(step).collect()
}

#[test]
#[rustfmt::skip]
fn what_is_told_when() {
    let cases = [
        ("a short problem", 0, "ww...w..ww..",
                               "            "),
        ("a lasting one",   0, "wwwwww.....www",
                               "  W      O   W"),
        ("flapping",        0, "ww.ww...w.w...w....",
                               "    W             O"),
        ("getting worse",   0, "wwwwewewewe",
                               "  W E      "),
        ("restarts",        0, "www|..www|....|....",
                               "  W          O     "),
        ("a silent node",   0, "www????????w....",
                               "  W            O"),
        ("a receiver down", 7, "wwwwwwwwwwwww",
                               "  xx x   W   "),
        ("over meanwhile",  7, "www..........",
                               "  xx x   O   "),
    ];
    for (name, down, script, told) in cases {
        assert_eq!(play(script, down), told, "{name}");
    }
}

fn storm(subjects: std::ops::Range<u32>) -> Report {
    let many = subjects.map(|number| Check::Certificate.error(&number.to_string(), "", ""));
    let few = [Check::Disk.warning("a", "", ""), Check::Version.warning("a", "", "")];
    Report { findings: many.chain(few).collect(), ..Report::default() }
}

#[test]
fn a_storm_is_one_message_and_hides_no_other_check() {
    let mut alerts = Alerts::new(Timing { fire_after_ms: 0, ..TIMING }, ["hook", "mail"], Vec::new());
    alerts.observe(&storm(0..1_000), 0);
    let due = alerts.due("hook");
    assert_eq!(due.len(), PER_CHECK_MAX + 2);
    assert!(
        due[0].finding.summary.starts_with("950 more") && due.last().unwrap().finding.check == Check::Disk
    );
    alerts.delivered("hook");
    assert_eq!(alerts.due("mail").len(), due.len(), "receivers are independent");
    for round in 1..50 {
        alerts.observe(&storm(round * 100..round * 100 + 100), 0);
        assert!(alerts.alerts.len() + alerts.pending.len() <= PER_CHECK_MAX + 2);
    }
    assert_eq!(storm(0..1_000).summary("").len(), PER_CHECK_MAX + 3);
}

proptest! {
    #[test]
    fn nothing_is_told_twice_and_the_last_word_is_true(script in "[we.?|]{0,80}", down in 0..20_usize) {
        let told = |end: &str| play(&(script.clone() + &end.repeat(40)), down).replace([' ', 'x'], "");
        let (mended, broken) = (told("."), told("e"));
        prop_assert!(mended.is_empty() || mended.ends_with('O'));
        prop_assert!(broken.ends_with('E'));
        prop_assert!(["WW", "EE", "OO"].iter().all(|twice| !mended.contains(twice) && !broken.contains(twice)));
    }
}
