//! Runs the transactions of a script, one at a time, on three nodes of the simulated world.

use crate::faults::ClockError;
use crate::layout::Layout;
use crate::mixed::Mix;
use crate::options::{Generator, Options, TICK};
use crate::reshape::Founding;
use crate::script::Setting;
use crate::world::World;
use protocol::{Blob, ClientOutcome, Key, NodeId, Timestamp, TxnKind};

const COORDINATOR: NodeId = NodeId(1);
const RESERVATION_TICKS: u64 = 200;

pub(super) struct Accord {
    world: World<'static>,
    /// The transactions so far, each with its execution time.
    pub(super) executed: Vec<(Timestamp, Vec<Key>, Blob)>,
}

impl Accord {
    /// Starts with all clocks at `time` or a little later.
    pub(super) fn new(time: u64) -> Self {
        let mut options = Options { generator: Generator::Reshape, ..Setting::default().options() };
        options.found(Founding {
            layout: Layout::Three,
            mix: Some(Mix::idle(0, String::new())),
            ..Founding::new(3, 3)
        });
        let offset = time.cast_signed() - crate::node::WALL_START.cast_signed();
        options.storm.clocks = vec![ClockError { offset, drift: 0 }; 3];
        Self { world: World::new(7, options, None), executed: Vec::new() }
    }

    /// Executes a transaction at `time` or later, and returns its result.
    pub(super) fn execute(&mut self, (kind, keys, body): (TxnKind, &[Key], &Blob), time: u64) -> Blob {
        let world = &mut self.world;
        let now = world.time;
        let lag = time.saturating_sub(world.node(COORDINATOR).now(now).wall.0);
        for node in &mut world.nodes {
            node.clock_error.offset += lag.cast_signed();
        }
        if lag > 0 {
            // An id stays within its node's reservation of clock values, which follows a jump only when it is used.
            world.run_for_at_most(lag.min(RESERVATION_TICKS * TICK), |_| false);
        }
        // The script places its tables by a topology of its own.
        let group = world.options.group();
        let placed = |key: &Key| Key::with_token(group, key.routing.token, key.table, &key.partition);
        let number = world.begin_body(COORDINATOR, (kind, keys.iter().map(placed).collect(), body.clone()));
        world.run_for_at_most(10_000_000, |world| world.answers.contains_key(&number));
        assert_eq!(world.ghost.violation, None);
        match world.answers.get(&number) {
            Some(ClientOutcome::Applied { result, at, .. }) if at.hlc().0 >= time => {
                self.executed.push((*at, keys.to_vec(), body.clone()));
                result.clone()
            }
            other => panic!("a transaction at {time} is {other:?} without a fault"),
        }
    }
}
