use super::*;
use crate::effects::Effects;
use cluster::{Member, Metadata, Site, State};
use futures_util::FutureExt;
use protocol::{Hlc, Now, Token};
use std::cell::{Cell, RefCell};

/// Node 2 has an older schema than the others. Time stands still.
#[derive(Clone)]
struct Fake {
    node: NodeId,
    metadata: Rc<RefCell<Metadata>>,
    /// If present, node 2 is frozen, and this is how long its requests have waited.
    waited: Option<Rc<Cell<Micros>>>,
}

impl Effects for Fake {
    fn now(&self) -> Now {
        Now { mono: Micros(0), wall: Micros(0) }
    }

    fn sleep(&self, _: Micros) -> Pending<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn random(&self, _: &mut [u8]) -> Result<(), Error> {
        Ok(())
    }

    fn say(&self, _: &str) {}

    fn log(&self, _: &str) {}
}

impl Network for Fake {
    fn connect(&self, address: &str) -> Pending<'_, Result<Connection, Error>> {
        let link = Self { node: NodeId(address.parse().unwrap()), ..self.clone() };
        Box::pin(async { Ok(Rc::new(link) as Connection) })
    }
}

impl Link for Fake {
    fn relay(&self, _: Vec<u8>, timeout: Micros) -> Pending<'_, Result<Vec<u8>, String>> {
        if let Some(waited) = self.waited.as_ref().filter(|_| self.node == NodeId(2)) {
            waited.set(waited.get() + timeout);
            return Box::pin(async { Err("it is silent".to_owned()) });
        }
        let metadata = self.metadata.borrow();
        let mut schema = Schema::new(1);
        schema.version = u64::from(self.node != NodeId(2));
        let description = Description {
            node: self.node,
            cluster_id: String::new(),
            cluster_name: String::new(),
            metadata: metadata.encode_for_backups(ClusterVersion::LATEST).into(),
            schema: schema.encode().into(),
            now: Hlc(0),
            mark: None,
        };
        Box::pin(async { Ok(cluster::encode(&[], &Ok::<_, String>(Reply::Described(description)))) })
    }

    fn notify(&self, _: Vec<u8>) {}
}

fn member(id: u32, data_centre: &str, state: State) -> (NodeId, Member) {
    let site = Site { data_centre: data_centre.to_owned(), rack: String::new() };
    (NodeId(id), Member { client_addr: id.to_string(), site, state, ..Member::default() })
}

/// Node 1 has all data, and node 2 has this state.
fn with_second(state: State) -> Metadata {
    let mut metadata = Metadata::first([member(1, "", State::Normal)].into(), &[(NodeId(1), Token(0))]).unwrap();
    metadata.members.extend([member(2, "", state)]);
    metadata
}

fn target(fake: &Rc<Fake>) -> Target {
    Target {
        env: fake.clone(),
        network: fake.clone(),
        contacts: vec!["2".to_owned(), "1".to_owned()],
        addresses: BTreeMap::new(),
        cluster_id: None,
        signer: None,
        skip_hardened: false,
        hardened_only: None,
    }
}

#[test]
fn a_capture_waits_for_no_whole_timeout_of_a_frozen_node() {
    let waited = Rc::new(Cell::new(Micros(0)));
    let fake = Rc::new(Fake {
        node: NodeId(1),
        metadata: Rc::new(with_second(State::Leaving).into()),
        waited: Some(waited.clone()),
    });
    let nodes = Nodes::connect_quietly(&target(&fake), Patience::Short).now_or_never().unwrap().unwrap();
    assert_eq!(Vec::from_iter(nodes.available().iter()), [NodeId(1)]);
    assert_eq!(waited.get(), PROMPT_TIMEOUT + PROMPT_TIMEOUT, "as a contact, and as a member");
}

#[test]
fn a_restore_stops_waiting_for_a_node_once_that_has_left() {
    let fake = Rc::new(Fake { node: NodeId(1), metadata: Rc::new(with_second(State::Leaving).into()), waited: None });
    let mut nodes = Nodes::connect(&target(&fake)).now_or_never().unwrap().unwrap();
    assert_eq!(crate::loading::await_placement(&mut nodes).now_or_never(), None);
    fake.metadata.replace(with_second(State::Left));
    assert!(matches!(crate::loading::await_placement(&mut nodes).now_or_never(), Some(Ok(_))));
    assert_eq!(Vec::from_iter(nodes.available().iter()), [NodeId(1)]);
}

#[test]
fn a_restore_accepts_metadata_that_is_spread_over_the_data_centres() {
    let founders = [(1, "east"), (3, "west"), (4, "north")].map(|(id, name)| member(id, name, State::Normal));
    let ring = [1, 3, 4, 5].map(|id| (NodeId(id), Token(id.into())));
    let mut metadata = Metadata::first(founders.into(), &ring).unwrap();
    metadata.members.extend([member(5, "west", State::Normal)]);
    metadata.is_spread = true;
    let fake = Rc::new(Fake { node: NodeId(1), metadata: Rc::new(metadata.into()), waited: None });
    let mut nodes = Nodes::connect(&target(&fake)).now_or_never().unwrap().unwrap();
    assert!(nodes.cluster.has_work(&nodes.schema), "the description alone calls for a fourth replica");
    assert!(matches!(crate::loading::await_placement(&mut nodes).now_or_never(), Some(Ok(_))));
}

#[test]
fn a_release_hardly_waits_for_a_node_that_has_frozen() {
    let metadata = Rc::new(RefCell::new(with_second(State::Normal)));
    let fake = Rc::new(Fake { node: NodeId(1), metadata, waited: None });
    let mut nodes = Nodes::connect(&target(&fake)).now_or_never().unwrap().unwrap();
    let waited = Rc::new(Cell::new(Micros(0)));
    nodes
        .connections
        .insert(NodeId(2), Rc::new(Fake { node: NodeId(2), waited: Some(waited.clone()), ..(*fake).clone() }));
    nodes.abandon(BackupId(1)).now_or_never().unwrap();
    assert_eq!(waited.get(), PROMPT_TIMEOUT + PROMPT_TIMEOUT);
}
