//! Judges a continuous backup by the reports of its command, and by their absence.

use super::condition::Condition;
use backup::BackupId;
use backup::wire::CaptureReport;
use protocol::{Hlc, Micros, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long the capture may be on before the first report.
const FIRST_REPORT_WAIT: Micros = Micros::from_secs(60);

/// What a report or a segment may take beyond three periods. The command needs some seconds to turn to another node.
const SLACK: Micros = Micros::from_secs(15);

/// What a full backup may take beyond two of its periods.
const FULL_SLACK: Micros = Micros::from_secs(60);

/// The most problems that a node keeps of a report, and the most characters of each.
const PROBLEMS_MAX: usize = 16;
const PROBLEM_CHARS_MAX: usize = 500;

/// The most locations that a node tells apart. Further ones count as one.
const LOCATIONS_MAX: usize = 8;

/// Stands for the commands that name no location.
const UNNAMED: BackupId = BackupId(0);

/// What a node has heard since the capture was turned on. It outlasts a restart.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct CaptureRecord {
    /// When the node first saw the capture on.
    since: Hlc,
    /// When the last report came; `since` without one.
    heard_at: Hlc,
    report: Option<CaptureReport>,
    /// The name and the record of each location whose command names it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    locations: BTreeMap<BackupId, (String, Self)>,
}

/// The state of a continuous backup at one time.
#[derive(Clone, Debug, Default)]
pub struct CaptureFacts {
    /// The last report.
    pub report: Option<CaptureReport>,
    /// The time since it came. While there is none, this and the other ages count from the start of the capture.
    pub report_age: Micros,
    /// The age of the last restorable moment.
    pub restorable_age: Micros,
    /// The age of the last full backup.
    pub full_age: Micros,
    /// The id and the name of its location, if the cluster has several continuous backups.
    pub location: Option<(BackupId, String)>,
}

fn shortened(line: &str) -> String {
    line.chars().take(PROBLEM_CHARS_MAX).map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

impl CaptureRecord {
    pub(crate) fn new(now: Hlc) -> Self {
        Self { since: now, heard_at: now, report: None, locations: BTreeMap::new() }
    }

    pub(crate) fn hear(&mut self, mut report: CaptureReport, now: Hlc) {
        let omitted = report.problems.len().saturating_sub(PROBLEMS_MAX);
        report.problems = report.problems.iter().take(PROBLEMS_MAX).map(|line| shortened(line)).collect();
        if omitted > 0 {
            report.problems.push(format!("{omitted} further problems are in the command's log"));
        }
        self.heard_at = now;
        self.report = Some(report);
    }

    pub(crate) fn hear_of(&mut self, id: BackupId, name: &str, report: CaptureReport, now: Hlc) {
        if !self.locations.contains_key(&id) {
            if self.locations.len() >= LOCATIONS_MAX {
                return self.hear(report, now);
            }
            // The same command has reported without a name until the upgrade.
            self.report = None;
        }
        let (_, record) = self.locations.entry(id).or_insert_with(|| (shortened(name), Self::new(now)));
        record.hear(report, now);
    }

    pub(crate) fn retire(&mut self, id: BackupId) -> bool {
        if id == UNNAMED { self.report.take().is_some() } else { self.locations.remove(&id).is_some() }
    }

    /// Those of the backup in the worst state, so that a healthy one cannot hide it.
    pub(crate) fn facts(&self, now: Hlc) -> CaptureFacts {
        let mut all = Vec::from_iter(self.locations.iter().map(|(id, (name, record))| (*id, name.as_str(), record)));
        if self.report.is_some() {
            all.push((UNNAMED, "an unnamed location", self));
        }
        let each = all.iter().map(|(id, name, record)| CaptureFacts {
            location: (all.len() > 1).then(|| (*id, (*name).to_owned())),
            ..record.own_facts(now)
        });
        let severity = |facts: &CaptureFacts| {
            let problems = facts.problems(NodeId(0));
            let is_silent = problems.iter().any(|(condition, _)| *condition == Condition::BackupSilent);
            (is_silent, problems.len(), facts.restorable_age)
        };
        each.max_by_key(severity).unwrap_or_else(|| self.own_facts(now))
    }

    fn own_facts(&self, now: Hlc) -> CaptureFacts {
        let age = |time: Option<Hlc>| Micros(now.0.saturating_sub(time.unwrap_or(self.since).0));
        CaptureFacts {
            location: None,
            report: self.report.clone(),
            report_age: age(Some(self.heard_at)),
            restorable_age: age(self.report.as_ref().and_then(|report| report.restorable)),
            full_age: age(self.report.as_ref().and_then(|report| report.full)),
        }
    }
}

/// Says how old the last restorable moment and the last full backup are, if there are any.
pub fn backup_ages(restorable: Option<Micros>, full: Option<Micros>) -> String {
    let describe = |what: &str, age: Option<Micros>| match age {
        Some(age) => format!("the last {what} is {} old", rounded(age)),
        None => format!("no {what} is known"),
    };
    format!("{}, and {}", describe("restorable moment", restorable), describe("full backup", full))
}

fn rounded(time: Micros) -> String {
    match time.0 / 1_000_000 {
        seconds @ ..600 => format!("{seconds} s"),
        seconds @ 600..36_000 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

impl CaptureFacts {
    /// The age of the last restorable moment, if there is one.
    pub(crate) fn restorable(&self) -> Option<Micros> {
        self.report.as_ref()?.restorable.and(Some(self.restorable_age))
    }

    /// The age of the last full backup, if there is one.
    pub(crate) fn full(&self) -> Option<Micros> {
        self.report.as_ref()?.full.and(Some(self.full_age))
    }

    pub(crate) fn ages(&self) -> String {
        backup_ages(self.restorable(), self.full())
    }

    /// The problems that `node` reports.
    pub(crate) fn problems(&self, node: NodeId) -> Vec<(Condition, String)> {
        let (place, ending) = match &self.location {
            Some((id, name)) => (format!(" to {name}"), format!("retire it with `accordd backup retire {id}`")),
            None => (String::new(), "end the capture with `accordd backup stop`".to_owned()),
        };
        let silence = |remark: &str| {
            let detail = format!(
                "the continuous backup{place} has not reported to node {} for {}; {remark}: \
                 start `accordd backup continuous`, or {ending}",
                node.0,
                rounded(self.report_age)
            );
            vec![(Condition::BackupSilent, detail)]
        };
        let report = match &self.report {
            Some(report) => report,
            None if self.report_age <= FIRST_REPORT_WAIT => return Vec::new(),
            None => return silence("it has sent no report at all"),
        };
        let limit = Micros(report.period_us.saturating_mul(3).saturating_add(SLACK.0));
        if self.report_age > limit {
            return silence(&self.ages());
        }
        let mut problems = Vec::new();
        if self.restorable_age > limit {
            problems
                .push((Condition::BackupBehind, format!("the continuous backup{place} is behind: {}", self.ages())));
        }
        if self.full_age.0 > report.full_period_us.saturating_mul(2).saturating_add(FULL_SLACK.0) {
            let detail = format!(
                "a full backup{place} is due every {}, but {}",
                rounded(Micros(report.full_period_us)),
                self.ages()
            );
            problems.push((Condition::FullBackupOverdue, detail));
        }
        if !report.problems.is_empty() {
            let detail = format!("the continuous backup{place} reports: {}", report.problems.join("; "));
            problems.push((Condition::BackupHindered, detail));
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(number: u64) -> Hlc {
        Hlc(number * 1_000_000)
    }

    fn conditions(record: &CaptureRecord, now: u64) -> Vec<Condition> {
        record.facts(second(now)).problems(NodeId(1)).into_iter().map(|(condition, _)| condition).collect()
    }

    #[test]
    fn silence_and_old_ages_are_problems() {
        let mut record = CaptureRecord::new(second(0));
        assert_eq!(conditions(&record, 60), []);
        assert!(record.facts(second(61)).problems(NodeId(1))[0].1.contains("has sent no report at all"));

        let empty = CaptureReport { period_us: 10_000_000, full_period_us: 100_000_000, ..CaptureReport::default() };
        record.hear(empty.clone(), second(40));
        assert_eq!([45, 46].map(|now| conditions(&record, now)), [vec![], vec![Condition::BackupBehind]]);

        record.hear(CaptureReport { restorable: Some(second(300)), full: Some(second(50)), ..empty }, second(300));
        assert_eq!([310, 311].map(|now| conditions(&record, now)), [vec![], vec![Condition::FullBackupOverdue]]);
        assert_eq!(conditions(&record, 346), [Condition::BackupSilent]);
        let ages = record.facts(second(700)).ages();
        assert_eq!(ages, "the last restorable moment is 400 s old, and the last full backup is 10 min old");
    }

    #[test]
    fn a_report_is_bounded_and_printable() {
        let mut record = CaptureRecord::new(second(0));
        let problems = vec!["ü\x1b".repeat(1000); 20];
        record.hear(CaptureReport { problems, period_us: u64::MAX, ..CaptureReport::default() }, second(9));
        let (_, detail) = record.facts(second(0)).problems(NodeId(1)).remove(0);
        assert!(detail.len() < 13_000 && !detail.contains('\x1b') && detail.contains("4 further problems"));
    }

    #[test]
    fn the_record_is_pinned() {
        let mut record = CaptureRecord::new(Hlc(1));
        let problems = vec!["p".to_owned()];
        let report = CaptureReport { restorable: Some(Hlc(3)), full: None, period_us: 4, full_period_us: 5, problems };
        record.hear(report, Hlc(2));
        assert_eq!(cluster::encode(&[], &record), b"\x93\x01\x02\x95\x03\xc0\x04\x05\x91\xa1p");
        record.hear_of(BackupId(7), "b", CaptureReport::default(), Hlc(6));
        let pinned = b"\x94\x01\x02\xc0\x81\xb00000000000000007\x92\xa1b\x93\x06\x06\x95\xc0\xc0\x00\x00\x90";
        assert_eq!(cluster::encode(&[], &record), pinned);
    }
}
