//! Clients that repeat their requests without a pause. Each request has a new value, so no earlier guess is right again.

use crate::cql::programs::{Catalog, Request};
use crate::layout::Layout;
use crate::options::{Generator, Options, TICK};
use crate::reshape::Founding;
use crate::script::Setting;
use crate::world::{World, stream};
use protocol::NodeId;

/// Makes the statements of a request from a new number.
type Texts = fn(u32) -> Vec<String>;

const BATCH_ROWS: u32 = 70;

fn changes_keys(value: u32) -> Vec<String> {
    vec![format!("UPDATE owners SET g = {value}, u = {value} WHERE p = 0")]
}

fn after_counter(rest: &str) -> Vec<String> {
    vec![format!("BEGIN TRANSACTION LET r0 = (SELECT * FROM owners WHERE p = 0); {rest}; COMMIT TRANSACTION")]
}

fn numbers_row(value: u32) -> Vec<String> {
    after_counter(&format!(
        "UPDATE owners SET n += 1 WHERE p = 0; INSERT INTO items (p, c, g) VALUES (9, r0.n, {value})"
    ))
}

fn numbers_partition(_: u32) -> Vec<String> {
    after_counter("UPDATE owners SET n += 1 WHERE p = 0; INSERT INTO items (p, c, g) VALUES (r0.n, 0, 0)")
}

fn sets_counter(value: u32) -> Vec<String> {
    vec![format!("UPDATE owners SET n = {value} WHERE p = 0")]
}

fn follows_counter(_: u32) -> Vec<String> {
    after_counter("SELECT * FROM items WHERE p = r0.n")
}

fn reads_and_writes(value: u32) -> Vec<String> {
    [vec!["SELECT * FROM owners WHERE p = 0".to_owned()], sets_counter(value)].concat()
}

fn changes_any_key(value: u32) -> Vec<String> {
    vec![format!("UPDATE owners SET g = {value} WHERE p = {}", value % BATCH_ROWS)]
}

fn large_batch(value: u32) -> Vec<String> {
    let writes = Vec::from_iter((0..BATCH_ROWS).map(|row| format!("UPDATE owners SET n = {value} WHERE p = {row};")));
    vec![format!("BEGIN BATCH {} APPLY BATCH", writes.join(" "))]
}

struct Client {
    texts: Texts,
    node: NodeId,
    session: Option<u32>,
    successes: u64,
}

struct Crowd {
    world: World<'static>,
    clients: Vec<Client>,
}

impl Crowd {
    /// Each group is a number of clients, which are spread over the nodes.
    fn new(nodes: u32, has_views: bool, groups: &[(usize, Texts)]) -> Self {
        let calm = Setting { has_bundles: true, deadline: 8000, ..Setting::default() }.options();
        let mut options = Options { generator: Generator::Reshape, has_programs: true, base: 2, ..calm };
        let layout = if nodes == 3 { Layout::Three } else { Layout::Five };
        let founding = Founding { layout, ..Founding::new(nodes, 3) };
        options.found(founding.with_catalog(Catalog::draw(&mut stream(7, 0), None), || has_views));
        let mut world = World::new(7, options, None);
        world.await_stable();
        world.poll_builders();
        world.open_session(NodeId(1), Request::of(sets_counter(0), false), 0);
        world.await_programs(World::unfinished_programs);
        world.programs.checks_turns = true;
        let texts = groups.iter().flat_map(|(count, texts)| std::iter::repeat_n(*texts, *count));
        let client = |(texts, node)| Client { texts, node: NodeId(node), session: None, successes: 0 };
        Self { world, clients: texts.zip((1..=nodes).cycle()).map(client).collect() }
    }

    /// Runs until each client has had this many successes, or a check fails.
    fn run(&mut self, successes: u64) {
        let world = &mut self.world;
        let deadline = world.time + 20_000 * TICK;
        while self.clients.iter().any(|client| client.successes < successes) && world.ghost.violation.is_none() {
            assert!(world.time < deadline, "a client starves");
            for client in &mut self.clients {
                if client.session.is_none_or(|session| !world.programs.sessions.contains_key(&session)) {
                    let number = world.programs.session_count;
                    client.successes += u64::from(client.session.replace(number).is_some());
                    world.open_session(client.node, Request::of((client.texts)(number), false), 0);
                }
            }
            world.run_until(world.time + TICK);
        }
    }

    fn count(&self, event: &str) -> u64 {
        self.world.counters.get(&format!("programs: {event}"))
    }

    fn judge(mut self) {
        assert_eq!(self.count("request sent again"), 0);
        self.world.finish_programs();
        self.world.judge_programs();
        assert_eq!(self.world.ghost.violation, None);
    }
}

fn assert_few_wrong_guesses(nodes: u32, has_views: bool, texts: Texts) {
    let mut crowd = Crowd::new(nodes, has_views, &[(64, texts)]);
    crowd.run(4);
    let successes: u64 = crowd.clients.iter().map(|client| client.successes).sum();
    let [misses, claim_groups] = ["miss", "claim group"].map(|event| crowd.count(event));
    crowd.judge();
    assert!(
        misses <= 2 * successes && claim_groups > 0,
        "{misses} misses for {successes}, in {claim_groups} claim_groups"
    );
}

#[test]
fn changes_of_one_key_run_in_claim_groups() {
    assert_few_wrong_guesses(3, true, changes_keys);
}

#[test]
fn changes_of_one_key_run_in_claim_groups_across_shards() {
    assert_few_wrong_guesses(5, true, changes_keys);
}

#[test]
fn rows_are_numbered_in_claim_groups() {
    assert_few_wrong_guesses(3, true, numbers_row);
}

#[test]
fn partitions_are_numbered_in_claim_groups() {
    assert_few_wrong_guesses(3, false, numbers_partition);
}

#[test]
fn a_request_gets_its_turn_beside_a_stream_of_others_but_not_without_claims() {
    let cases: [(bool, Texts, Texts); 3] = [
        (true, large_batch, changes_any_key),
        (false, follows_counter, sets_counter),
        (false, reads_and_writes, sets_counter),
    ];
    for (has_views, texts, others) in cases {
        let new = || Crowd::new(3, has_views, &[(1, texts), (9, others)]);
        let mut crowd = new();
        crowd.run(3);
        crowd.judge();

        let mut crowd = new();
        crowd.world.programs.claims.is_off = true;
        crowd.run(10);
        assert_eq!(crowd.world.ghost.violation.map(|found| found.checker), Some("T-TURN"), "{:?}", texts(0));
    }
}

#[test]
fn interactive_transactions_on_one_row_take_turns() {
    let mut crowd = Crowd::new(3, false, &[(24, reads_and_writes)]);
    crowd.run(3);
    crowd.judge();
}
