//! What a node tells its operator and its clients about its clocks.

use protocol::Micros;

const ACCEPT: &str = "restart one node with --accept-clock";

/// The problems of a node's clocks. A lead is in microseconds, and negative for a clock that is behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClockStatus {
    /// The node has not heard the time from its peers since it started.
    pub is_waiting: bool,
    /// No majority has answered since it started, so its time is behind by the length of its downtime.
    pub is_behind: bool,
    /// The lead of its system clock over the majority's, if that has been over a second for a while.
    pub system_lead: Option<i64>,
    /// That lead is above `max_clock_skew`.
    pub is_outvoted: bool,
    /// The lead of the cluster time over the majority's system clocks, if it is above `max_clock_skew`.
    pub cluster_lead: Option<i64>,
    /// How far its logical clock is ahead of the cluster time, if so far that its peers refuse its transactions.
    pub journal_lead: Option<Micros>,
    /// The node has no confirmed time, and a system clock that it would take one from is this far beyond all journals.
    pub start_jump: Option<Micros>,
    /// The majority's system clocks have jumped too far for the running cluster to follow.
    pub ignores_jump: bool,
    /// The cluster time is more than `max_clock_skew` ahead of the real time, and so are the write times that it gives.
    pub is_ahead: bool,
}

impl ClockStatus {
    /// Why the node cannot coordinate transactions.
    pub fn refusal(&self) -> Option<String> {
        let seconds = self.journal_lead?.0 / 1_000_000;
        Some(format!(
            "this node's journal has timestamps {seconds} s ahead of the cluster's time, because its clock was fast; \
             it coordinates transactions again after that time, or at once if you move its data directory away and \
             run `accordd rebuild`"
        ))
    }

    /// Why the node runs no statement on tables.
    pub fn start_refusal(&self) -> Option<String> {
        let hours = self.start_jump?.0 / 3_600_000_000;
        Some(format!(
            "the system clock is {} days and {} hours past the cluster's last activity, which exceeds [limits] \
             clock_jump_max; rows would expire by that time for good; if the clock is wrong, correct it; if it is right, \
             {ACCEPT}",
            hours / 24,
            hours % 24
        ))
    }

    /// Why the node is not ready.
    pub fn objection(&self) -> Option<String> {
        if self.is_waiting {
            return Some("this node has just started and is asking its peers for the time".to_owned());
        }
        if let Some(refusal) = self.refusal().or_else(|| self.start_refusal()) {
            return Some(refusal);
        }
        self.system_problem().filter(|_| self.is_outvoted)
    }

    /// What an operator should correct, although the node is ready.
    pub fn warning(&self) -> Option<String> {
        if self.is_behind {
            let text = "this node does not know the time, and starts no TTL, until a majority of the nodes is up";
            return Some(text.to_owned());
        }
        if let Some(problem) = self.system_problem().filter(|_| !self.is_outvoted) {
            return Some(problem);
        }
        let lead = self.cluster_lead?;
        let outlook = if self.ignores_jump {
            &format!("{ACCEPT}, because that exceeds [limits] clock_jump_max")
        } else if lead < 0 {
            "it follows them once they have been steady for ten minutes"
        } else {
            "it runs 5 % slower until they meet"
        };
        Some(format!(
            "the cluster's time is {} the nodes' system clocks; unless you correct them, {outlook}",
            apart(lead)
        ))
    }

    fn system_problem(&self) -> Option<String> {
        let apart = apart(self.system_lead?);
        Some(format!("this node's system clock is {apart} the majority's, which it uses instead; correct the clock"))
    }
}

fn apart(lead: i64) -> String {
    let direction = if lead < 0 { "behind" } else { "ahead of" };
    format!("{} s {direction}", (lead.unsigned_abs() + 500_000) / 1_000_000)
}
