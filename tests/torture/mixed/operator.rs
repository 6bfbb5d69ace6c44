//! The changes and the losses that need an operator, who uses only the documented commands.
//!
//! A round has at most one change and one loss, which overlap. It ends when no data is left to move and every replica
//! has its rows, so no write ever loses two of its copies.

use super::stage::{Stage, State};
use super::{Kind, draw, pick};
use crate::torture::harness::NODES;
use cluster::Listing;
use sim::checker::Rng;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const MEMBERS_MAX: usize = 5;

/// The replication factors, by their weights.
const FACTORS: [usize; 8] = [1, 2, 2, 3, 3, 3, 4, 5];

const CHANGES: [Option<Kind>; 4] = [None, Some(Kind::Add), Some(Kind::Factor), Some(Kind::Factor)];
const LOSSES: [Kind; 8] = [
    Kind::LostDisk,
    Kind::LostDisk,
    Kind::LostDisk,
    Kind::Remove,
    Kind::Remove,
    Kind::Replace,
    Kind::LostJoiner,
    Kind::Absence,
];

/// A change, and the loss that meets it.
pub(super) type Round = (Option<Kind>, Kind);

/// A move fences a node that has been away for 30 s.
const ABSENCE: Duration = Duration::from_secs(50);

pub(super) struct Operator<'a> {
    stage: &'a Stage,
    rng: Rng,
    factor: usize,
    /// The node that this round removes or replaces.
    leaver: Option<usize>,
    /// Commands go to the members in turn, because any of them may be down or cut off.
    turn: usize,
}

impl<'a> Operator<'a> {
    pub(super) fn new(stage: &'a Stage, rng: Rng) -> Self {
        Self { stage, rng, factor: 3, leaver: None, turn: 0 }
    }

    /// Runs `first_rounds`, and then random ones while there is time.
    pub(super) async fn run(&mut self, first_rounds: &[Round]) {
        for &(change, loss) in first_rounds {
            self.round(change, loss).await;
        }
        while self.stage.has_time() {
            let change = pick(&mut self.rng, &CHANGES);
            let loss = pick(&mut self.rng, &LOSSES);
            if self.is_possible(change, loss) {
                self.round(change, loss).await;
            }
        }
        self.stage.is_over.set(true);
    }

    /// Whether the cluster keeps its size within bounds, and promises to survive the loss.
    fn is_possible(&self, change: Option<Kind>, loss: Kind) -> bool {
        let size = self.stage.members().len();
        let is_adding = change == Some(Kind::Add);
        let is_survivable = match loss {
            Kind::LostDisk => self.factor >= 2,
            Kind::LostJoiner => is_adding && self.factor >= 3,
            Kind::Remove => size > NODES,
            // Only a move or a full journal fences a node.
            Kind::Absence => change.is_some(),
            _ => true,
        };
        is_survivable && !(is_adding && size == MEMBERS_MAX)
    }

    async fn round(&mut self, change: Option<Kind>, loss: Kind) {
        let stage = self.stage;
        let members = stage.members();
        let mut victim = pick(&mut self.rng, &members);
        let factor_before = self.factor;
        let factor_min = if loss == Kind::LostDisk { 2 } else { 1 };
        let factor_max = members.len() - usize::from(loss == Kind::Remove);
        if change == Some(Kind::Factor) || self.factor > factor_max {
            let is_allowed = |factor: &usize| (factor_min..=factor_max).contains(factor) && *factor != factor_before;
            let factor = pick(&mut self.rng, &Vec::from_iter(FACTORS.into_iter().filter(is_allowed)));
            self.alter(factor).await;
        }
        if change == Some(Kind::Add) {
            let joiner = stage.start_joiner();
            self.order(&["add", &(joiner + 1).to_string()]).await;
            stage.record(Kind::Add);
            if loss == Kind::LostJoiner {
                victim = joiner;
            }
        }
        // The loss meets any step of the move. The shortest run saves time by letting the two share their moves.
        let delay_max = if stage.has_time() { 20_000 } else { 1000 };
        sleep(draw(&mut self.rng, 0, delay_max)).await;
        match loss {
            Kind::LostDisk => self.lose_disk(victim).await,
            Kind::Absence => self.keep_away(victim).await,
            _ => {
                // With fewer than three replicas, a shard has no quorum without the node.
                let may_be_dead = factor_before.min(self.factor) >= 3;
                let is_dead = loss == Kind::LostJoiner || (may_be_dead && self.rng.percent(60));
                self.take_out(victim, loss, is_dead).await;
            }
        }
        self.wait_stable().await;
        stage.record(loss);
        stage.wait_progress().await;
    }

    fn next_member(&mut self) -> usize {
        let free = self.stage.free_nodes();
        let candidates = if free.is_empty() { self.stage.members() } else { free };
        self.turn += 1;
        candidates[self.turn % candidates.len()]
    }

    async fn alter(&mut self, factor: usize) {
        let stage = self.stage;
        let replication = format!("{{'class': 'SimpleStrategy', 'replication_factor': {factor}}}");
        let text = format!("ALTER KEYSPACE torture WITH replication = {replication}");
        stage.note(&format!("the factor changes from {} to {factor}", self.factor));
        stage.wait(&text, async || stage.query(self.next_member(), &text).await.is_ok()).await;
        stage.record(Kind::Factor);
        self.factor = factor;
    }

    /// Repeats `accordd node` until the cluster has committed the change.
    async fn order(&mut self, args: &[&str]) {
        let stage = self.stage;
        let text = format!("`accordd node {}`", args.join(" "));
        let mut last_refusal = String::new();
        let is_committed = async || {
            let contact = stage.contact(self.next_member());
            let ran = stage.command(&[&["node"], args, &["--no-wait", "--contact", &contact]].concat()).await;
            if let Err(why) = &ran
                && *why != last_refusal
            {
                stage.note(&format!("{text} has failed: {}", why.trim().replace('\n', " ")));
                last_refusal.clone_from(why);
            }
            ran.is_ok()
        };
        stage.wait(&text, is_committed).await;
        stage.note(&format!("{text} has succeeded"));
    }

    async fn listing(&self, node: usize) -> Option<Listing> {
        let contact = self.stage.contact(node);
        let text = self.stage.command(&["node", "list", "--json", "--contact", &contact]).await.ok()?;
        Some(serde_json::from_str(&text).expect("a listing"))
    }

    async fn wait_free(&self, node: usize) {
        let is_free = async || self.stage.free_nodes().contains(&node) && self.stage.may_kill(1);
        self.stage.wait(&format!("the end of a fault of node {}", node + 1), is_free).await;
    }

    async fn take_out(&mut self, node: usize, loss: Kind, is_dead: bool) {
        let stage = self.stage;
        if is_dead {
            self.wait_free(node).await;
            stage.note(&format!("node {} dies for good", node + 1));
            stage.kill(&[node]);
            stage.abandon(node);
        }
        stage.allow_exit(node);
        self.leaver = Some(node);
        let old = (node + 1).to_string();
        if loss == Kind::Replace {
            let new = (stage.start_joiner() + 1).to_string();
            self.order(&["replace", &old, &new]).await;
        } else {
            self.order(&["remove", &old]).await;
        }
    }

    async fn lose_disk(&mut self, node: usize) {
        let stage = self.stage;
        self.wait_free(node).await;
        stage.note(&format!("node {} loses its disk", node + 1));
        stage.kill(&[node]);
        std::fs::remove_dir_all(stage.processes.borrow().data_dir(node)).expect("removed");
        stage.update_file(node);
        stage.set_state(node, State::Rebuilding);
        stage.processes.borrow_mut().start_rebuild(node);
        let has_ended = || {
            let ended = stage.processes.borrow_mut().ended(node);
            assert!(ended.is_none_or(|ended| ended.success()), "the rebuild of node {} has failed", node + 1);
            ended.is_some()
        };
        let mut is_rebuilt = false;
        if self.rng.percent(30) && stage.has_time() {
            sleep(draw(&mut self.rng, 0, 8000)).await;
            is_rebuilt = has_ended();
            if !is_rebuilt {
                stage.note("the rebuild is killed");
                let mut processes = stage.processes.borrow_mut();
                processes.kill(node);
                // The kill may come between the rebuild's last write and its exit.
                is_rebuilt = processes.data_dir(node).join("rows.marker").exists()
                    && !processes.data_dir(node).join("rebuilding").exists();
                if !is_rebuilt {
                    stage.record(Kind::InterruptedRebuild);
                    processes.start_rebuild(node);
                }
            }
        }
        stage.wait(&format!("the rebuild of node {}", node + 1), async || is_rebuilt || has_ended()).await;
        stage.note(&format!("node {} is rebuilt", node + 1));
        stage.set_state(node, State::Taken);
        stage.restart(&[node]).await;
    }

    async fn keep_away(&mut self, node: usize) {
        let stage = self.stage;
        let is_paused = self.rng.percent(50);
        self.wait_free(node).await;
        stage.note(&format!("node {} stays {}", node + 1, if is_paused { "paused" } else { "down" }));
        if is_paused {
            stage.pause(node);
        } else {
            stage.kill(&[node]);
        }
        let began = Instant::now();
        let mut is_fenced = false;
        while !is_fenced && began.elapsed() < ABSENCE {
            sleep(Duration::from_secs(2)).await;
            let member = self.next_member();
            let rows = self.listing(member).await.map(|listing| listing.nodes).unwrap_or_default();
            is_fenced = rows.iter().any(|row| row.id as usize == node + 1 && row.state == "fenced");
        }
        if is_fenced {
            stage.record(Kind::Fenced);
        }
        sleep(draw(&mut self.rng, 0, 15_000)).await;
        stage.note(&format!("node {} returns{}", node + 1, if is_fenced { ", after it was fenced" } else { "" }));
        if is_paused {
            stage.resume(node);
        } else {
            stage.restart(&[node]).await;
        }
    }

    /// Waits until each member has seen the end of all moves and has its rows, and until a removed node has exited.
    pub(super) async fn wait_stable(&mut self) {
        let stage = self.stage;
        let leaver = self.leaver.take();
        let members = Vec::from_iter(stage.members().into_iter().filter(|node| Some(*node) != leaver));
        let is_final = |listing: Listing| {
            let present = Vec::from_iter(listing.nodes.iter().filter(|row| row.state != "left"));
            // A node that has missed the ALTER finds the cluster stable too.
            let copies: f64 = present.iter().map(|row| row.owns).sum();
            listing.phase == "stable"
                && present.iter().all(|row| row.state == "normal")
                && present.iter().map(|row| row.id as usize - 1).eq(members.iter().copied())
                && (copies - self.factor as f64).abs() < 0.01
        };
        let has_rows = |problems: Vec<(String, bool)>| {
            problems.iter().all(|(condition, is_not_ready)| !is_not_ready || condition == "clock_refused")
        };
        for node in members.iter().copied() {
            let is_stable = async || {
                stage.problems(node).await.is_some_and(has_rows) && self.listing(node).await.is_some_and(is_final)
            };
            stage.wait(&format!("node {} to be stable with the factor {}", node + 1, self.factor), is_stable).await;
        }
        if let Some(leaver) = leaver {
            stage.wait(&format!("the exit of node {}", leaver + 1), async || stage.state(leaver) == State::Gone).await;
            stage.forget(leaver);
        }
        stage.note(&format!("{} nodes are stable with the factor {}", members.len(), self.factor));
    }
}
