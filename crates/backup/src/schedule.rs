//! Decides from the files of a continuous backup which changes its capture still owes, and when it needs a full backup.
//!
//! Nothing here depends on what an earlier attempt has done, so a capture may fail or be killed at any step.

use crate::files::{omitted_groups, row_times, schema_times};
use crate::{Files, Groups, Route, SegmentId, Span, Subject};
use protocol::{Hlc, Micros};
use std::collections::BTreeMap;

/// The changes that segments have left out and no other has. For each group, the cluster has lost those before `lost_until`.
pub fn arrears(files: &Files, lost_until: &BTreeMap<u8, Hlc>) -> Vec<(u8, Span)> {
    let captured = schema_times(&files.segments);
    let mut arrears = Vec::new();
    for group in omitted_groups(&files.segments) {
        let retained = captured.within(Span::since(lost_until.get(&group).copied().unwrap_or_default()));
        let missing = retained.without(&row_times(&files.segments, group));
        arrears.extend(missing.spans().iter().map(|span| (group, *span)));
    }
    arrears
}

/// Whether a full backup is due.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Due {
    /// The last one is recent, and the segments continue all its tables.
    No,
    /// There is none, or the last one is a period old.
    ByAge,
    /// The segments do not continue the last one.
    AfterGap,
    /// As soon as one of these tables can be copied.
    For(Vec<Subject>),
}

/// The [`arrears`] count as stored, because reading them is cheaper than a full backup.
pub fn due(files: &Files, arrears: &[(u8, Span)], period: Micros) -> Due {
    let Some(last) = files.fulls.iter().rposition(|full| full.damage.is_none()) else { return Due::ByAge };
    let point = files.fulls[last].point();
    let captured = schema_times(&files.segments).spans().last().map_or(point, |span| span.until);
    let moment = captured.max(point).max(files.ledger.restarted_at);
    if moment.0 - point.0 >= period.0 {
        return Due::ByAge;
    }
    let mut expected = files.clone();
    expected.segments.extend(arrears.iter().map(|&(group, span)| SegmentId { span, groups: Groups::Only(group) }));
    let route = Route::of(&expected, last, Hlc(u64::MAX));
    if !route.moments.contains(moment) {
        return Due::AfterGap;
    }
    let lacking = route.offers(moment).filter(|offer| offer.obstacle(moment).is_some());
    let lacking = Vec::from_iter(lacking.map(|offer| offer.subject.clone()));
    if lacking.is_empty() { Due::No } else { Due::For(lacking) }
}
