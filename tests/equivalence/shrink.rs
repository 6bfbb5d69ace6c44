//! Makes the cases of findings smaller. It tries many edits at once, because each try may need an event of its own.

use super::cluster::Cluster;
use super::compare::{Difference, Job, compare};
use super::path::Path;
use super::statement::{Access, Body, Case, Kind, Mutation, Partitions, Select};
use super::times::Start;
use tokio::time::Instant;

/// A case in which a path differs from the baseline.
pub(super) struct Finding<'s> {
    pub(super) case: Case<'s>,
    pub(super) path: &'static Path,
    pub(super) difference: Difference,
}

/// A way to simplify a case. The first number is the index of a statement, and the second that of a mutation.
#[derive(Clone, Copy)]
enum Edit {
    DropColumn(usize),
    DropStatement(usize),
    SendAlone(usize),
    Read(usize, fn(&mut Select) -> bool),
    DropMutation(usize, usize),
    Write(usize, usize, fn(&mut Mutation) -> bool),
    DropPart(usize, usize, usize),
}

/// Each returns whether it has changed anything. So do [`WRITE_EDITS`].
const READ_EDITS: &[fn(&mut Select) -> bool] = &[
    |select| !std::mem::take(&mut select.slice).is_empty(),
    |select| select.filter.take().is_some(),
    |select| select.limit.take().is_some(),
    |select| select.page_size.take().is_some(),
    |select| std::mem::take(&mut select.is_reversed),
    |select| std::mem::take(&mut select.is_count),
    |select| std::mem::take(&mut select.is_unbounded),
    |select| std::mem::replace(&mut select.access, Access::Point) != Access::Point,
];

const WRITE_EDITS: &[fn(&mut Mutation) -> bool] = &[
    |mutation| mutation.timestamp.take().is_some(),
    // A table's default TTL would make a tie between timestamps depend on the clock.
    |mutation| {
        let is_simple = mutation.life.as_ref().is_none_or(|(life, _)| life == "TTL 0");
        if !is_simple {
            mutation.life = Some(("TTL 0".to_owned(), Kind::Ttl));
        }
        !is_simple
    },
    |mutation| mutation.life.take_if(|(life, _)| life == "TTL 0" && mutation.timestamp.is_none()).is_some(),
    |mutation| !mutation.has(Kind::Arithmetic) && mutation.conditions.pop().is_some(),
    |mutation| {
        mutation.partitions == Partitions::Both && {
            mutation.partitions = Partitions::First;
            true
        }
    },
];

/// Removes an item unless it is one of the last `kept`.
fn remove<T>(items: &mut Vec<T>, index: usize, kept: usize) -> bool {
    let is_removable = items.len() > kept;
    if is_removable {
        items.remove(index);
    }
    is_removable
}

impl Edit {
    /// Every edit leaves the indexes in the later ones valid.
    fn all(case: &Case<'_>) -> Vec<Self> {
        let mut edits = Vec::from_iter((0..case.columns.len()).map(Self::DropColumn));
        for (index, statement) in case.statements.iter().enumerate() {
            edits.extend([Self::DropStatement(index), Self::SendAlone(index)]);
            edits.extend(READ_EDITS.iter().map(|edit| Self::Read(index, *edit)));
            for (member, mutation) in statement.mutations().iter().enumerate() {
                edits.push(Self::DropMutation(index, member));
                edits.extend(WRITE_EDITS.iter().map(|edit| Self::Write(index, member, *edit)));
                edits.extend((0..mutation.parts.len()).map(|part| Self::DropPart(index, member, part)));
            }
        }
        edits.reverse();
        edits
    }

    /// Returns whether the case has changed.
    fn apply(self, case: &mut Case<'_>) -> bool {
        match self {
            Self::DropColumn(index) => remove(&mut case.columns, index, 0),
            Self::DropStatement(index) => remove(&mut case.statements, index, 1),
            Self::SendAlone(index) => std::mem::take(&mut case.statements[index].choice) != 0,
            Self::Read(index, edit) => match &mut case.statements[index].body {
                Body::Read(select) => edit(select),
                _ => false,
            },
            Self::DropMutation(index, member) => match &mut case.statements[index].body {
                Body::Write(mutations) => remove(mutations, member, 1),
                _ => false,
            },
            Self::Write(index, member, edit) => edit(&mut case.statements[index].mutations_mut()[member]),
            Self::DropPart(index, member, part) => {
                let mutation = &mut case.statements[index].mutations_mut()[member];
                let kept = usize::from(mutation.verb != Kind::Insert);
                remove(&mut mutation.parts, part, kept)
            }
        }
    }
}

/// A smaller case for the finding with the index `finding`, and the last edit that has made it.
struct Candidate<'s> {
    finding: usize,
    edit: Edit,
    case: Case<'s>,
}

/// Replaces each finding by the last of its candidates that still differs. Returns all that do.
async fn adopt<'s>(
    cluster: &Cluster,
    start: Start,
    findings: &mut [Finding<'s>],
    candidates: Vec<Candidate<'s>>,
) -> Vec<Candidate<'s>> {
    let jobs = Vec::from_iter(candidates.iter().map(|of| Job { case: &of.case, path: findings[of.finding].path }));
    let verdicts = compare(cluster, start, &jobs).await;
    let mut differing = Vec::new();
    for (candidate, verdict) in candidates.into_iter().zip(verdicts) {
        let finding = &mut findings[candidate.finding];
        let is_alike = |difference: &Difference| difference.index.is_some() == finding.difference.index.is_some();
        if let Some(difference) = verdict.difference.filter(is_alike) {
            finding.difference = difference;
            finding.case = candidate.case.clone();
            differing.push(candidate);
        }
    }
    differing
}

/// Tries each wanted edit of the `open` findings alone, and then more and more of those that have kept the difference.
/// Returns the findings that have become smaller.
async fn step(
    cluster: &Cluster,
    start: Start,
    findings: &mut [Finding<'_>],
    open: &[usize],
    is_wanted: fn(&Edit) -> bool,
    deadline: Instant,
) -> Vec<usize> {
    let mut cases = Vec::from_iter(findings.iter().map(|finding| finding.case.clone()));
    let mut singles = Vec::new();
    for &finding in open {
        for edit in Edit::all(&cases[finding]).into_iter().filter(is_wanted) {
            let mut case = cases[finding].clone();
            if edit.apply(&mut case) {
                singles.push(Candidate { finding, edit, case });
            }
        }
    }
    let mut shrunk = Vec::new();
    let mut combined = Vec::new();
    for Candidate { finding, edit, .. } in adopt(cluster, start, findings, singles).await {
        edit.apply(&mut cases[finding]);
        if shrunk.contains(&finding) {
            combined.push(Candidate { finding, edit, case: cases[finding].clone() });
        } else {
            shrunk.push(finding);
        }
    }
    if Instant::now() < deadline {
        adopt(cluster, start, findings, combined).await;
    }
    shrunk
}

/// Begins no comparison after the `deadline`.
pub(super) async fn shrink(cluster: &Cluster, start: Start, findings: &mut [Finding<'_>], deadline: Instant) {
    // On a bundled path, a later statement may have run first.
    for Finding { case, difference, .. } in findings.iter_mut().filter(|finding| !finding.path.is_bundled) {
        case.statements.truncate(difference.index.map_or(usize::MAX, |index| index + 1));
    }
    let stages: [fn(&Edit) -> bool; 2] = [|edit| matches!(edit, Edit::DropStatement(_)), |_| true];
    for is_wanted in stages {
        let mut open = Vec::from_iter(0..findings.len());
        while !open.is_empty() && Instant::now() < deadline {
            open = step(cluster, start, findings, &open, is_wanted, deadline).await;
        }
    }
}
