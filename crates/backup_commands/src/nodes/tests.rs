use super::*;
use crate::effects::Effects;
use cluster::{Member, Metadata, State};
use futures_util::FutureExt;
use protocol::{Hlc, Now, Token};
use std::cell::Cell;

/// Node 2 of two is a member until `has_left`, and has an older schema. Time stands still.
#[derive(Clone)]
struct Fake {
    node: NodeId,
    has_left: Rc<Cell<bool>>,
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
    fn relay(&self, _: Vec<u8>, _: Micros) -> Pending<'_, Result<Vec<u8>, String>> {
        let member = |id: u32, state| (NodeId(id), Member { client_addr: id.to_string(), state, ..Member::default() });
        let mut metadata = Metadata::first([member(1, State::Normal)].into(), &[(NodeId(1), Token(0))]).unwrap();
        metadata.members.extend([member(2, if self.has_left.get() { State::Left } else { State::Leaving })]);
        let mut schema = Schema::new(1);
        schema.version = u64::from(self.node == NodeId(1));
        let description = Description {
            node: self.node,
            cluster_id: String::new(),
            cluster_name: String::new(),
            metadata: metadata.encode().into(),
            schema: schema.encode().into(),
            now: Hlc(0),
            mark: None,
        };
        Box::pin(async { Ok(cluster::encode(&[], &Ok::<_, String>(Reply::Described(description)))) })
    }

    fn notify(&self, _: Vec<u8>) {}
}

#[test]
fn a_restore_stops_waiting_for_a_node_once_that_has_left() {
    let fake = Rc::new(Fake { node: NodeId(1), has_left: Rc::default() });
    let target = Target {
        env: fake.clone(),
        network: fake.clone(),
        contacts: vec!["2".to_owned()],
        addresses: BTreeMap::new(),
        cluster_id: None,
        signer: None,
        skip_hardened: false,
        hardened_only: None,
    };
    let mut nodes = Nodes::connect(&target).now_or_never().unwrap().unwrap();
    assert_eq!(crate::loading::await_placement(&mut nodes).now_or_never(), None);
    fake.has_left.set(true);
    assert!(matches!(crate::loading::await_placement(&mut nodes).now_or_never(), Some(Ok(_))));
    assert_eq!(Vec::from_iter(nodes.available().iter()), [NodeId(1)]);
}
