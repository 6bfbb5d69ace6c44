//! Restores the whole backup into a new cluster, which is a second world.
//!
//! Each attempt reads the files as they are at its start, and the first world stands still meanwhile. Between two attempts
//! the backup grows, and may be pruned or damaged.

use super::commands::{Command, Exit};
use super::history::{TableRows, live_rows};
use super::pins::page_of;
use super::plan::{Action, Plan};
use super::restores::{Order, RestoredState, Tables, columns_of};
use super::store::Files;
use super::{Event, World};
use crate::faults::{ClockError, Tail};
use crate::layout::Layout;
use crate::node::WALL_START;
use crate::options::{Options, TICK};
use crate::reshape::Founding;
use crate::rows::SimRows;
use backup::ledger::Pruned;
use backup_commands::{Error, restore};
use cql_txn::Schema;
use feed::{Cursor, Position};
use protocol::message::FetchEntries;
use protocol::{Entry, Hlc, Key, NodeId, Range, StoreId};
use std::sync::Arc;

/// The ticks within which an attempt must end.
const ATTEMPT_TICKS: u64 = 120_000;

/// The most attempts with faults.
const FAULTY_MAX: u64 = 2;

/// The most attempts that fail after those. A node that has just restarted may reject a transaction.
const RETRIES_MAX: u64 = 2;

/// The advice of a restore that may have only a part of a logged batch.
const CUT_BATCHES: &str = "--accept-loss restores the backup as it is";

pub(super) struct NewCluster<'a> {
    pub(super) world: World<'a>,
    order: Order,
    faulty_attempts: u64,
    retries: u64,
    /// [`World::removals`] at the first attempt.
    removals: (bool, Option<Pruned>),
}

impl<'a> World<'a> {
    /// It changes whenever the backup may lose a file that a restore has begun with.
    fn removals(&mut self) -> (bool, Option<Pruned>) {
        let capture = self.capture();
        (capture.promises.is_damaged, capture.store.files.0.keys().rev().find_map(|path| Pruned::of_name(path)))
    }

    /// No node has used a later time.
    pub(super) fn highest_time(&self) -> Hlc {
        self.nodes.iter().map(|node| node.clock.highest()).max().unwrap_or_default()
    }

    pub(super) fn found_new_cluster(&mut self, until: Option<Hlc>) -> NewCluster<'a> {
        let count = [1, 1, 2, 3][self.capture().rng.index(4)];
        let founding = Founding::new(count, 1);
        let schema = Arc::new(Schema::new(founding.cluster.metadata.group));
        let founding = Founding { schema, layout: Layout::Three, has_capture: true, ..founding };
        let mut options = Options::calm_capture(founding, self.options.mutant);
        let offset = self.highest_time().0.saturating_sub(WALL_START).cast_signed();
        options.storm.clocks = vec![ClockError { offset, drift: 0 }; 3];
        let has_programs = self.options.has_programs;
        let capture = self.capture();
        let mut world = World::new(capture.rng.next_u64(), options, None);
        for unused in &mut world.nodes[count as usize..] {
            unused.crash(Tail::Kept);
        }
        world.capture().plan = Plan { keeps_capturing: false, has_consumer: false, ..capture.plan.clone() };
        world.begin_capture();
        if has_programs {
            world.begin_builders();
        }
        let replication_factor = Some(1 + capture.rng.below(count.into()) as u8);
        let options = restore::Options { until, replication_factor, ..Default::default() };
        let order = Order::new(options, capture.promises.reported);
        NewCluster {
            world,
            order,
            faulty_attempts: capture.rng.below(FAULTY_MAX + 1),
            retries: 0,
            removals: self.removals(),
        }
    }

    pub(super) fn attempt_new_cluster(&mut self) {
        let mut begun = self.capture().operator.new_cluster.take();
        if begun.is_none() {
            let offered = self.audit().inventory.whole();
            begun = self.draw_until(&offered).map(|until| self.found_new_cluster(until));
        }
        let Some(mut new) = begun else { return self.repeat(Action::RestoreCluster) };
        if !self.restore_into(&mut new) {
            self.capture().operator.new_cluster = Some(new);
            self.repeat(Action::RestoreCluster);
        }
    }

    /// Makes one attempt. Returns false if another must follow.
    pub(super) fn restore_into(&mut self, new: &mut NewCluster<'a>) -> bool {
        let has_faults = new.faulty_attempts > 0;
        new.faulty_attempts -= u64::from(has_faults);
        let is_continued = new.world.newest_schema().unfinished_restore().is_some();
        self.counters.add("capture: restore continued", is_continued.into());
        self.trace.say(self.time, || "cc the new cluster runs".to_owned());
        std::mem::swap(&mut self.trace, &mut new.world.trace);
        new.world.set_clocks(self.highest_time());
        let exit = new.world.run_restore(self.capture().store.files.clone(), &new.order, has_faults);
        std::mem::swap(&mut self.trace, &mut new.world.trace);
        if let Some(found) = new.world.ghost.violation.take() {
            self.ghost.violate(found.checker, format!("in a new cluster, {}", found.verdict));
            return true;
        }
        let schema = new.world.newest_schema();
        match exit {
            Some(Exit::Restored(restored)) => self.on_restored(&mut new.order, &restored),
            _ if schema.keyspaces.contains_key("lists") => {}
            Some(_) if has_faults => return false,
            Some(Exit::Failed(Error::Unavailable(_))) if new.retries < RETRIES_MAX => {
                new.retries += 1;
                new.world.run_until(new.world.time + 1000 * TICK);
                return false;
            }
            // The nodes give no backup their batch logs, which the command rightly notices.
            Some(Exit::Failed(error)) if self.options.mix().is_some() && error.to_string().contains(CUT_BATCHES) => {
                assert!(!new.order.options.accept_loss, "the command asks for an option that it has");
                new.order.options.accept_loss = true;
                return self.restore_into(new);
            }
            Some(Exit::Failed(_)) if self.may_refuse(new) => {
                self.counters.add("capture: restore refused", 1);
                return true;
            }
            exit => self.ghost.violate("T-CAPTURE", format!("{:?} is offered, and ends with {exit:?}", new.order)),
        }
        self.check_new_cluster(new);
        true
    }

    /// Whether the backup has lost files during the restore, or cannot restore its own end.
    fn may_refuse(&mut self, new: &NewCluster<'a>) -> bool {
        let end = self.inspect(async |location| backup_commands::Archive::open(&location).await.ok()?.files.end());
        let moment = new.order.options.until.or(end);
        new.removals != self.removals() || moment.is_none_or(|moment| !self.audit().inventory.whole().contains(moment))
    }

    fn check_new_cluster(&mut self, new: &mut NewCluster<'a>) {
        self.counters.add("capture: cluster restored", 1);
        match new.world.durable_tables() {
            Ok(tables) => self.capture().restored.push(RestoredState { orders: vec![new.order.clone()], tables }),
            Err(verdict) => self.ghost.violate("T-CAPTURE", verdict),
        }
        if self.options.has_programs {
            new.world.check_restored_views();
            self.counters.add("programs: restored view read", new.world.counters.get("check: read of a view"));
            if let Some(found) = new.world.ghost.violation.take() {
                self.ghost.violate(found.checker, format!("in a new cluster, {}", found.verdict));
            }
        }
        let cursor = Cursor::before(self.capture().promises.reported);
        for node in new.world.options.node_ids() {
            let has_tables = new.world.host(node).published.keyspaces.contains_key("lists");
            // The schema must tell the clusters apart even where their identities do not.
            let issuers = [self.issuer(NodeId(1)), new.world.issuer_with(node, &self.host(NodeId(1)).published)];
            let own = new.world.issuer(node);
            let is_accepted = |issuer| Position::parse(&cursor.encode(issuer), &own).is_ok();
            if has_tables && issuers.iter().any(is_accepted) {
                self.ghost.violate("T-MIRROR", "a restored cluster accepts a cursor of the old one".to_owned());
            }
        }
    }

    /// Steps the clocks forward to `time`.
    fn set_clocks(&mut self, time: Hlc) {
        let behind = time.0.saturating_sub(self.nodes[0].now(self.time).wall.0);
        for node in self.options.node_ids() {
            self.shift_clock(node, behind.cast_signed());
            self.sync_soon(node);
        }
    }

    /// `None` if the command hangs.
    fn run_restore(&mut self, files: Files, order: &Order, has_faults: bool) -> Option<Exit> {
        let members = self.founding().cluster.metadata.members.len();
        let is_ready = |world: &Self| world.nodes[..members].iter().all(|node| node.is_up);
        self.run_for_at_most(ATTEMPT_TICKS * TICK, is_ready);
        self.options.fault_end = if has_faults { u64::MAX / TICK } else { 0 };
        self.capture().plan.kills_left = has_faults.into();
        self.capture().store.files = files;
        self.start_command(Command::Restore(order.options.clone()));
        if self.is_hit(|plan| plan.kill_percent) {
            let rng = &mut self.capture().rng;
            let node = NodeId(1 + rng.index(members) as u32);
            let ticks = rng.below(400);
            self.after(ticks, Event::Crash(node, false));
        }
        self.run_for_at_most(ATTEMPT_TICKS * TICK, |world| world.capture.iter().all(|of| of.processes.is_empty()));
        self.queue.retain(|queued| !matches!(queued.0.event, Event::Crash(..)));
        self.capture().operator.restore_exit.take()
    }

    /// The entries of a replication group that `node` has in its files.
    fn durable_entries(&self, node: NodeId, group: u8) -> Vec<(Key, Entry)> {
        let stores = self.nodes[node.0 as usize - 1].stores.iter().zip(0..);
        let reopened = stores.map(|(store, id)| SimRows::open(&self.options, StoreId(id), store.rows.files.clone()));
        let rows = reopened.map(|rows| (rows.rows, rows.files)).collect();
        let mut fetch = FetchEntries { ranges: vec![Range::whole(group)], from: None };
        let mut entries = Vec::new();
        loop {
            let page = page_of(&rows, &fetch);
            entries.extend(page.pieces.into_iter().map(|piece| (piece.at.key, (piece.at.name, piece.bytes))));
            if page.next.is_none() {
                return entries;
            }
            fetch.from = page.next;
        }
    }

    /// What would survive a power cut. Fails unless each node has exactly the partitions that it replicates.
    fn durable_tables(&self) -> Result<Tables, String> {
        let cluster = self.newest_cluster();
        let mut tables = Tables::new();
        for (keyspace, table) in self.newest_schema().tables() {
            let group = keyspace.replication.group();
            // The rows of a view that was built again are not from the backup, and may be only in the journals.
            let mut loaded = self.capture.iter().flat_map(|capture| &capture.history.loaded);
            let is_restored = table.view().is_none() || loaded.any(|(key, _)| key.table == table.id);
            let nodes = cluster.metadata.nodes().map(|(node, _)| node).filter(|_| is_restored);
            let found =
                Vec::from_iter(nodes.map(|node| (node, live_rows(table.id, self.durable_entries(node, group)))));
            let rows: TableRows = found.iter().flat_map(|(_, own)| own.clone()).collect();
            for (node, own) in found {
                let mut expected = rows.clone();
                expected.retain(|key, _| cluster.topology.replicates(node, &Key::new(group, table.id, key)));
                if own != expected {
                    return Err(format!("{node} of a new cluster has {own:?}, and its peers {expected:?}"));
                }
            }
            tables.insert((keyspace.name.clone(), table.name.clone()), (columns_of(table), rows));
        }
        Ok(tables)
    }
}
