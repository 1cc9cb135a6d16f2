//! Runs series of checks through the ledger, with a restart after every one.

use serde_json::json;

use super::report::{Examined, Reported};
use super::*;

const DOWN: &str = "The search service is unreachable";

fn report(causes: &[&str]) -> Report {
    let finding = |cause: &&str| Reported {
        severity: Severity::Problem,
        check: Check::Processes,
        cause: cause.to_string(),
        detail: Some("refused\nRemedy: forged".to_string()),
        remedy: "Start it.".to_string(),
    };
    Report { findings: causes.iter().map(finding).collect(), processes: Vec::new() }
}

struct Firm {
    ledger: Ledger,
    administrators: Vec<String>,
    /// `None` stands for a console that dies before it learns the result.
    delivery: Option<Delivery>,
}

impl Firm {
    fn new() -> Firm {
        let administrators = vec!["a@example.com".to_string()];
        Firm { ledger: Ledger::default(), administrators, delivery: Some(Delivery::Accepted) }
    }

    /// Returns the emails that are attempted during `checks` equal checks.
    fn see(&mut self, report: &Report, checks: u32) -> Vec<Notice> {
        let mut notices = Vec::new();
        for _ in 0..checks {
            self.ledger.observe(report, 90_060);
            for (address, events) in self.ledger.due(&self.administrators) {
                if let Some(delivery) = self.delivery.clone() {
                    self.ledger.settle(&address, delivery);
                }
                let open = Vec::from_iter(self.ledger.open());
                notices.push(Notice::new(address, &events, &open, "https://homes.example"));
            }
            self.ledger = serde_json::from_value(json!(self.ledger)).unwrap();
        }
        notices
    }

    fn count(&mut self, causes: &[&str], checks: u32) -> usize {
        self.see(&report(causes), checks).len()
    }
}

#[test]
fn a_finding_is_emailed_once_when_it_appears_and_once_when_it_clears() {
    let mut firm = Firm::new();
    assert_eq!(firm.count(&[DOWN], 2), 0);
    let expected = "Problem: The search service is unreachable\nTime: 1970-01-02 01:01 UTC\n\
                    Detail: refused Remedy: forged\nRemedy: Start it.\n\nOpen findings: 1\n";
    assert!(firm.see(&report(&[DOWN]), 1)[0].text.starts_with(expected));
    assert_eq!(firm.count(&[DOWN], 50) + firm.count(&[], 4), 0);
    assert_eq!(firm.see(&report(&[]), 1)[0].subject, format!("[Platbook] Cleared: {DOWN}"));
    assert_eq!(firm.count(&[], 50), 0);
}

#[test]
fn a_finding_that_comes_and_goes_all_day_causes_few_emails() {
    for (present, absent, expected) in [(2, 10, 0), (1, 2, 1), (3, 6, 3), (5, 30, 5), (5, 100, 7)] {
        let mut firm = Firm::new();
        let cycle = |_| firm.count(&[DOWN], present) + firm.count(&[], absent);
        let emails: usize = (0..1_440 / (present + absent)).map(cycle).sum();
        assert_eq!(emails, expected, "present for {present}, absent for {absent}");
        assert_eq!(firm.count(&[], 320), expected.min(1), "it clears in the end");
    }
}

#[test]
fn measurements_do_not_make_a_new_finding_but_names_do() {
    let key = |cause| report(&[cause]).findings[0].key();
    for (one, other, is_same) in [
        ("Group a is 90 minutes behind", "Group a is 2 hours behind", true),
        ("Node 1 has 9.1% of its disk free", "Node 1 has 8.0% of its disk free", true),
        (DOWN, "The search service is not ready: 7 changes behind (also comps)", true),
        ("Node 1 has a slow disk", "Node 2 has a slow disk", false),
        ("The pull-1 service is 2 days behind", "The pull-2 service is 2 days behind", false),
    ] {
        assert_eq!(key(one) == key(other), is_same, "{one}");
    }
}

#[test]
fn a_finding_that_cannot_be_checked_does_not_clear() {
    let with = |severity| {
        let mut report = report(&["Something else"]);
        report.findings[0].severity = severity;
        report
    };
    let silent = |name: &str| Report {
        processes: vec![Examined { name: name.into(), responds: false }],
        ..report(&[])
    };
    for (later, clears) in [
        (report(&[DOWN]), false),
        (report(&["The comps service is stalled (also search)"]), false),
        (silent("search"), false),
        (with(Severity::Outage), false),
        (with(Severity::Unchecked), true),
        (Report::failed("timed out".to_string()), false),
        (silent("sql"), true),
        (with(Severity::Problem), true),
    ] {
        let mut firm = Firm::new();
        firm.count(&["The search service is stalled"], 3);
        let notices = firm.see(&later, 10);
        assert_eq!(notices.iter().any(|one| one.text.contains("Cleared")), clears, "{later:?}");
    }
}

#[test]
fn a_check_that_has_failed_delays_a_clearing_but_one_that_does_not_apply_does_not() {
    for (cause, emails) in [("Cannot list the suspect listings", 0), ("No ingester was checked", 1)]
    {
        let mut firm = Firm::new();
        firm.count(&["There are suspect listings"], 3);
        let mut later = report(&[cause]);
        later.findings[0].severity = Severity::Unchecked;
        assert_eq!(firm.see(&later, 10).len(), emails, "{cause}");
    }
}

#[test]
fn a_ledger_of_format_1_opens_whole() {
    state_file::assert_opens_whole::<Ledger>(include_str!("../../../tests/findings-1.json"));
}

#[test]
fn what_happens_while_email_fails_arrives_in_one_email() {
    for delivery in [Some(Delivery::Failed("refused".to_string())), None] {
        let mut firm = Firm { delivery, ..Firm::new() };
        let attempts = firm.see(&report(&[DOWN]), 60);
        assert_eq!(attempts.len(), 7);
        assert!(attempts.iter().all(|attempt| attempt.key == attempts[0].key));
        firm.count(&["Node 1 has a slow disk"], 10);
        firm.delivery = Some(Delivery::Accepted);
        let [notice] = firm.see(&report(&["Node 1 has a slow disk"]), 60).try_into().unwrap();
        assert_eq!(notice.subject, "[Platbook] Problem: Node 1 has a slow disk (and 2 more)");
        assert_ne!(notice.key, attempts[0].key);
        assert_eq!(firm.ledger.error_of("a@example.com"), None);
    }
}

#[test]
fn a_relay_that_never_confirms_gets_three_copies() {
    let mut firm = Firm { delivery: Some(Delivery::Unconfirmed("late".into())), ..Firm::new() };
    assert_eq!(firm.count(&[DOWN], 100), 3);
    assert_eq!(firm.ledger.error_of("a@example.com"), Some("late"));
}

#[test]
fn only_a_new_administrator_is_told_again_what_is_open() {
    let mut firm = Firm::new();
    firm.count(&[DOWN, "Node 1 has a slow disk"], 3);
    firm.count(&[DOWN], 5);
    // The list of administrators is briefly unknown.
    firm.administrators.clear();
    firm.count(&[DOWN], 1);
    firm.administrators = ["a@example.com", "b@example.com"].map(String::from).into();
    let [notice] = firm.see(&report(&[DOWN]), 9).try_into().unwrap();
    assert_eq!(notice.email, "b@example.com");
    assert_eq!(notice.subject, format!("[Platbook] Problem: {DOWN}"));
}

#[test]
fn an_earlier_report_does_not_hide_a_new_failure_from_the_page() {
    let recent = || vec![Severity::Problem.of(Check::Processes, DOWN, "")];
    assert_eq!(report(&[]).updated_with(recent()), recent());
    assert_eq!(report(&[DOWN]).updated_with(recent()).len(), 1);
}

#[test]
fn a_single_server_is_not_told_to_run_three_nodes() {
    let node = |id| Examined { name: format!("node-{id}"), responds: true };
    let of = |nodes: u8| Report {
        processes: (1..=nodes).map(node).collect(),
        ..report(&["The cluster cannot tolerate a node failure"])
    };
    let mut firm = Firm::new();
    assert_eq!([1, 2, 1].map(|nodes| firm.see(&of(nodes), 10).len()), [0, 1, 0]);
}

#[test]
fn only_a_failure_soon_after_the_start_hastens_the_next_check() {
    let mut report = report(&[DOWN]);
    assert!(may_be_starting(&report, Duration::ZERO) && !may_be_starting(&report, STARTUP));
    report.findings[0].severity = Severity::Warning;
    assert!(!may_be_starting(&report, Duration::ZERO));
}
