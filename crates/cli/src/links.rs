//! TCP proxies between the nodes that can delay, stall or close each direction of a link.
//!
//! A proxy listens at each node's peer address, and tells the diallers apart by the first bytes that they send. A node
//! that learns an address from the cluster's metadata therefore goes through the proxy too.

use crate::e2e::cluster::processes::Processes;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

const PIECE: usize = 64 << 10;

/// The bytes at the start of a connection that include the dialler's id.
const GREETING: usize = 21;

/// The faults on one direction of a link.
#[derive(Debug, Clone, Copy, Default)]
struct Direction {
    /// Delay for each chunk of data.
    delay: Duration,
    /// Data is held back while the connection stays open.
    is_silent: bool,
    /// Incrementing this counter closes the existing connections.
    cuts: u32,
}

/// The sending and the receiving node.
type Pair = (usize, usize);

/// What `Links` shares with the proxies.
#[derive(Default)]
struct Network {
    directions: watch::Sender<BTreeMap<Pair, Direction>>,
    hits: AtomicU64,
}

/// A proxy's listener, its node, and where that node listens.
type Proxy = (StdListener, usize, SocketAddr);

/// The links between all nodes. Dropping it closes the proxies.
pub(crate) struct Links {
    network: Arc<Network>,
    proxies: mpsc::UnboundedSender<Proxy>,
}

impl Links {
    /// Starts the thread of the proxies.
    pub(crate) fn open() -> Self {
        let network = Arc::<Network>::default();
        let (proxies, added) = mpsc::unbounded_channel();
        let shared = network.clone();
        std::thread::spawn(move || run(&shared, added));
        Self { network, proxies }
    }

    /// Puts a node that has not started yet behind a proxy.
    pub(crate) fn add(&self, processes: &mut Processes, node: usize) {
        let (listed, moved) = processes.move_peer_port(node);
        let listener = StdListener::bind(listed).expect("a reserved port");
        listener.set_nonblocking(true).expect("the socket option is set");
        self.proxies.send((listener, node, moved)).expect("the proxies run");
    }

    /// Holds back all data from `from` to `to`.
    pub(crate) fn silence(&self, from: usize, to: usize) {
        self.change((from, to), |direction| direction.is_silent = true);
    }

    pub(crate) fn delay(&self, from: usize, to: usize, delay: Duration) {
        self.change((from, to), |direction| direction.delay = delay);
    }

    /// Closes the connections between two nodes. They may reconnect immediately.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.change((from, to), |direction| direction.cuts += 1);
    }

    /// Removes all faults. Data that was held back is delivered.
    pub(crate) fn heal(&self) {
        self.network.directions.send_modify(|directions| {
            for direction in directions.values_mut() {
                *direction = Direction { cuts: direction.cuts, ..Direction::default() };
            }
        });
    }

    /// How often a fault has held back data, delayed it or closed a connection.
    pub(crate) fn hits(&self) -> u64 {
        self.network.hits.load(Relaxed)
    }

    fn change(&self, pair: Pair, change: impl FnOnce(&mut Direction)) {
        self.network.directions.send_modify(|directions| change(directions.entry(pair).or_default()));
    }
}

/// All ordered pairs of distinct nodes.
pub(crate) fn pairs(count: usize) -> impl Iterator<Item = Pair> {
    (0..count).flat_map(move |from| (0..count).map(move |to| (from, to))).filter(|(from, to)| from != to)
}

impl Network {
    fn direction(&self, pair: Pair) -> Direction {
        self.directions.borrow().get(&pair).copied().unwrap_or_default()
    }

    async fn wait_for(&self, pair: Pair, condition: impl Fn(Direction) -> bool) -> Direction {
        let mut changes = self.directions.subscribe();
        loop {
            let direction = self.direction(pair);
            if condition(direction) {
                return direction;
            }
            changes.changed().await.expect("the sender is alive");
        }
    }
}

fn run(network: &Arc<Network>, mut added: mpsc::UnboundedReceiver<Proxy>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        while let Some((listener, node, target)) = added.recv().await {
            let listener = TcpListener::from_std(listener).expect("a listener");
            tokio::spawn(serve(network.clone(), listener, node, target));
        }
    });
}

async fn serve(network: Arc<Network>, listener: TcpListener, node: usize, target: SocketAddr) {
    loop {
        // An error concerns one connection, which its dialler opens again.
        if let Ok((near, _)) = listener.accept().await {
            tokio::spawn(join(network.clone(), near, node, target));
        }
    }
}

/// The node that has sent a hello or a request for the metadata. `crates/transport` has both layouts.
fn dialler(greeting: &[u8; GREETING]) -> usize {
    let at = match &greeting[..4] {
        b"ACHI" => 17,
        b"ACDR" => 12,
        _ => panic!("a peer connection starts with {greeting:?}"),
    };
    u32::from_be_bytes(std::array::from_fn(|index| greeting[at + index])) as usize - 1
}

/// Forwards one connection until either side closes it or it is cut. Closes it at once if the target is down.
async fn join(network: Arc<Network>, mut near: TcpStream, to: usize, target: SocketAddr) {
    let mut greeting = [0; GREETING];
    if near.read_exact(&mut greeting).await.is_err() {
        return;
    }
    let from = dialler(&greeting);
    network.wait_for((from, to), |direction| !direction.is_silent).await;
    let Ok(mut far) = TcpStream::connect(target).await else { return };
    for stream in [&near, &far] {
        stream.set_nodelay(true).expect("the socket option is set");
    }
    if far.write_all(&greeting).await.is_err() {
        return;
    }
    let (near_in, near_out) = near.into_split();
    let (far_in, far_out) = far.into_split();
    tokio::select! {
        () = carry(&network, (from, to), near_in, far_out) => {}
        () = carry(&network, (to, from), far_in, near_out) => {}
    }
}

async fn carry(network: &Network, pair: Pair, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let cuts = network.direction(pair).cuts;
    let mut piece = vec![0; PIECE];
    loop {
        let count = tokio::select! {
            read = from.read(&mut piece) => read.unwrap_or(0),
            _ = network.wait_for(pair, |direction| direction.cuts != cuts) => 0,
        };
        let direction = network.direction(pair);
        let is_slowed = count > 0 && (direction.is_silent || !direction.delay.is_zero());
        network.hits.fetch_add(u64::from(is_slowed || direction.cuts != cuts), Relaxed);
        if count == 0 {
            return;
        }
        let open = network.wait_for(pair, |direction| !direction.is_silent || direction.cuts != cuts).await;
        sleep(open.delay).await;
        if open.cuts != cuts || to.write_all(&piece[..count]).await.is_err() {
            return;
        }
    }
}
