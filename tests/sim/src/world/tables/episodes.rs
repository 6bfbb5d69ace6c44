//! Checks that a write to a transactional table has the same effect in a logged batch as alone (Q-BATCH).
//!
//! An *episode* is a few writes to a partition of its own, one after the other, and then a read. Some are in a batch that
//! also writes a quorum table. The partition is read again at the end of the run, after any replay of those batches.

use super::World;
use super::clients::Action;
use super::statements::{Answer, ints};
use super::views::OF_LISTS;
use protocol::NodeId;
use quorum::Consistency;

/// The partition of the quorum tables that the batches write too. No client reads it.
const BESIDE: i32 = 200;

/// A timestamp that no clock reaches.
const FUTURE: i64 = 1 << 55;

pub(super) struct Episode {
    writes_left: u32,
    /// What the acknowledged writes give: the values of the columns `v` and `l`.
    expected: [Vec<i32>; 2],
    /// Whether a write has failed, after which the partition's content is open.
    is_void: bool,
}

impl World<'_> {
    pub(super) fn begin_episode(&mut self, node: NodeId) {
        let writes_left = 2 + self.mixed.rng.below(4) as u32;
        let episodes = &mut self.mixed.clients.episodes;
        episodes.push(Episode { writes_left, expected: Default::default(), is_void: false });
        let index = episodes.len() - 1;
        self.advance_episode(index, node);
    }

    fn advance_episode(&mut self, index: usize, node: NodeId) {
        let number = self.mixed.clients.next_number() as i32;
        self.create_view(node, &OF_LISTS, 3);
        // A table with a view cannot share a batch with a quorum table.
        let has_view = self.process(node).is_some_and(|process| process.schema.table("q", &OF_LISTS.name()).is_some());
        let rng = &mut self.mixed.rng;
        let episode = &mut self.mixed.clients.episodes[index];
        if episode.writes_left == 0 {
            return self.read_episode(index, node);
        }
        episode.writes_left -= 1;
        let [value, list] = &mut episode.expected;
        let update = |assignment: &str| format!("UPDATE q.lists SET {assignment} WHERE p = {index}");
        let mut is_batched = rng.percent(50) && !has_view;
        let write = match rng.below(20) {
            0..7 => {
                list.push(number);
                update(&format!("l = l + [{number}]"))
            }
            7..9 => {
                list.insert(0, number);
                update(&format!("l = [{number}] + l"))
            }
            9 => {
                *list = vec![number];
                update(&format!("l = [{number}]"))
            }
            10..14 => {
                *value = vec![number];
                is_batched = false;
                let timestamp = FUTURE + i64::from(number);
                format!("UPDATE q.lists USING TIMESTAMP {timestamp} SET v = {number} WHERE p = {index}")
            }
            14..17 => {
                *value = vec![number];
                update(&format!("v = {number}"))
            }
            17..19 => {
                value.clear();
                format!("DELETE v FROM q.lists WHERE p = {index}")
            }
            _ => {
                episode.expected = Default::default();
                format!("DELETE FROM q.lists WHERE p = {index}")
            }
        };
        let table = ["t", "events"][rng.index(2)];
        let text = match is_batched {
            true => format!("BEGIN BATCH {write}; INSERT INTO q.{table} (p, c) VALUES ({BESIDE}, 0); APPLY BATCH"),
            false => write,
        };
        self.begin_action(node, &text, Consistency::QUORUM, Action::EpisodeWrite(index));
    }

    pub(super) fn read_episode(&mut self, index: usize, node: NodeId) {
        let text = format!("SELECT v, l FROM q.lists WHERE p = {index}");
        self.begin_action(node, &text, Consistency::QUORUM, Action::EpisodeRead(index));
    }

    /// The episodes all of whose writes were acknowledged.
    pub(super) fn whole_episodes(&self) -> Vec<usize> {
        let episodes = self.mixed.clients.episodes.iter().enumerate();
        episodes.filter(|(_, episode)| !episode.is_void).map(|(index, _)| index).collect()
    }

    pub(super) fn on_episode_written(&mut self, index: usize, answer: &Answer) {
        let coordinator = self.any_coordinator();
        if let Some(node) = coordinator.filter(|_| *answer == Answer::Unknown) {
            // If the write was in a batch, its replay will meet the view.
            self.create_view(node, &OF_LISTS, 50);
        }
        match coordinator.filter(|_| matches!(answer, Answer::Rows(..))) {
            Some(node) => self.advance_episode(index, node),
            None => self.mixed.clients.episodes[index].is_void = true,
        }
    }

    pub(super) fn on_episode_read(&mut self, index: usize, answer: Answer) {
        let Answer::Rows(rows, _) = answer else { return };
        self.counters.add("episodes beside batches", 1);
        let found = Vec::from_iter(rows.into_iter().next().unwrap_or(vec![None; 2]).into_iter().map(ints));
        let expected = &self.mixed.clients.episodes[index].expected;
        for ((column, found), expected) in ["value", "list"].iter().zip(found).zip(expected) {
            if found != *expected {
                let verdict =
                    format!("the {column} of q.lists at {index} is {found:?}, and its writes give {expected:?}");
                self.ghost.violate("Q-BATCH", verdict);
            }
        }
    }
}
