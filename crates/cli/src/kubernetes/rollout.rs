//! Decides which pod of a StatefulSet is replaced next. It performs no I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub(super) struct StatefulSet {
    pub(super) replicas: usize,
    /// The revision of new pods. `None` until Kubernetes has processed the last change.
    pub(super) revision: Option<String>,
    /// `minReadySeconds`: the time in which DNS caches and drivers learn a pod's address.
    pub(super) min_ready: Duration,
    pub(super) pods: Vec<Pod>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pod {
    pub(super) name: String,
    /// The id that tells a pod from its replacement.
    pub(super) uid: String,
    pub(super) node: u32,
    pub(super) revision: String,
    pub(super) is_ready: bool,
    pub(super) is_terminating: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next<'a> {
    Done,
    Wait(String),
    Replace(&'a Pod),
}

#[derive(Default)]
pub(super) struct Rollout {
    /// By uid. The times in a pod's status come from another machine's clock, so they are not used.
    ready_since: BTreeMap<String, Instant>,
}

impl Rollout {
    /// A pod is replaced only while all others have been ready for `min_ready`. So a change that breaks its first pod
    /// goes no further.
    pub(super) fn next<'a>(&mut self, set: &'a StatefulSet, now: Instant) -> Next<'a> {
        let before = std::mem::take(&mut self.ready_since);
        for pod in set.pods.iter().filter(|pod| pod.is_ready) {
            self.ready_since.insert(pod.uid.clone(), before.get(&pod.uid).copied().unwrap_or(now));
        }
        let Some(revision) = &set.revision else { return Next::Wait("Kubernetes to process the change".to_owned()) };
        if let Some(pod) = set.pods.iter().find(|pod| pod.is_terminating) {
            return Next::Wait(format!("pod {} to stop", pod.name));
        }
        if set.pods.len() != set.replicas {
            return Next::Wait(format!("{} pods; there are {}", set.replicas, set.pods.len()));
        }
        // A pod that is not ready goes first, because the change may be its repair.
        let outdated = set.pods.iter().filter(|pod| pod.revision != *revision);
        let candidate = outdated.max_by_key(|pod| (!pod.is_ready, pod.node));
        let others = || set.pods.iter().filter(|pod| Some(*pod) != candidate);
        if let Some(pod) = others().find(|pod| !pod.is_ready) {
            return Next::Wait(format!("pod {} to become ready", pod.name));
        }
        if let Some(pod) = others().find(|pod| now.duration_since(self.ready_since[&pod.uid]) < set.min_ready) {
            return Next::Wait(format!("pod {} to stay ready for {} s", pod.name, set.min_ready.as_secs()));
        }
        candidate.map_or(Next::Done, Next::Replace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a pod: its revision, then `!` if it is not ready or `-` if it terminates.
    fn set_of(words: &str) -> StatefulSet {
        let mut pods = Vec::new();
        for (node, word) in (1_u32..).zip(words.split(' ')) {
            let revision = word.trim_end_matches(['!', '-']).to_owned();
            pods.push(Pod {
                name: node.to_string(),
                uid: format!("{node}{revision}"),
                node,
                revision,
                is_ready: !word.ends_with('!'),
                is_terminating: word.ends_with('-'),
            });
        }
        StatefulSet { replicas: 3, revision: Some("new".to_owned()), min_ready: Duration::from_secs(45), pods }
    }

    /// Each step has a time in seconds, the pods, and the expected decision.
    fn check(steps: &[(u64, &str, &str)]) {
        let start = Instant::now();
        let mut rollout = Rollout::default();
        rollout.next(&set_of("old old old"), start);
        for (seconds, pods, expected) in steps {
            let set = set_of(pods);
            let decision = match rollout.next(&set, start + Duration::from_secs(*seconds)) {
                Next::Done => "done".to_owned(),
                Next::Wait(reason) => reason,
                Next::Replace(pod) => format!("replace {}", pod.name),
            };
            assert_eq!(decision, *expected, "at {seconds} s");
        }
    }

    #[test]
    fn each_new_pod_stays_ready_before_the_next_is_replaced() {
        check(&[
            (45, "old old old", "replace 3"),
            (46, "old old old-", "pod 3 to stop"),
            (47, "old old", "3 pods; there are 2"),
            (50, "old old new", "pod 3 to stay ready for 45 s"),
            (60, "old old new!", "pod 3 to become ready"),
            (70, "old old new", "pod 3 to stay ready for 45 s"),
            (114, "old old new", "pod 3 to stay ready for 45 s"),
            (115, "old old new", "replace 2"),
            (200, "old new new", "pod 2 to stay ready for 45 s"),
            (245, "old new new", "replace 1"),
            (250, "new new new", "pod 1 to stay ready for 45 s"),
            (295, "new new new", "done"),
        ]);
    }

    #[test]
    fn no_pod_is_replaced_while_another_is_not_ready() {
        check(&[(45, "old! old old", "replace 1"), (900, "new! old old", "pod 1 to become ready")]);
        check(&[(45, "old! old! old", "pod 1 to become ready")]);
    }
}
