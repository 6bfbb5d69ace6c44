//! TCP proxies between local nodes, which can delay, stall or close each direction of a link.
//!
//! `accordd dev` makes its regions with them, and the tests their network faults. The nodes have no code for this.
//!
//! A proxy listens at each node's peer address, and tells the diallers apart by the first bytes that they send. A node
//! that learns an address from the cluster's metadata therefore goes through the proxy too. TLS would hide those bytes.

use protocol::NodeId;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

const PIECE_BYTES: usize = 64 << 10;

/// The most bytes that travel in one direction of a link with latency. Beyond them its sender waits, as for a TCP window.
const WINDOW_BYTES: usize = 8 << 20;

/// The bytes at the start of a connection that include the dialler's id.
const HELLO_BYTES: usize = 21;

/// The pause after a failed `accept`, which may fail again at once if the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// The state of one direction of a link.
#[derive(Debug, Clone, Copy, Default)]
struct Direction {
    /// How long data travels. This is a distance and no fault, so it costs no throughput.
    latency: Duration,
    /// The pause before each piece of data.
    pause: Duration,
    /// Data is held back while the connection stays open.
    is_silent: bool,
    /// Incrementing this counter closes the existing connections.
    closings: u32,
}

/// The sending and the receiving node.
pub type Pair = (NodeId, NodeId);

/// What [`Links`] shares with the proxies.
#[derive(Default)]
struct Network {
    directions: watch::Sender<BTreeMap<Pair, Direction>>,
    hits: AtomicU64,
}

struct Proxy {
    listener: StdListener,
    node: NodeId,
    /// Where the node listens.
    target: SocketAddr,
}

/// The links between all nodes. Dropping it closes the proxies.
pub struct Links {
    network: Arc<Network>,
    proxies: mpsc::UnboundedSender<Proxy>,
}

impl Links {
    /// Starts the thread of the proxies.
    ///
    /// # Errors
    /// The system has no resources for a thread or a runtime.
    pub fn open() -> io::Result<Self> {
        let network = Arc::<Network>::default();
        let (proxies, mut added) = mpsc::unbounded_channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let shared = Arc::clone(&network);
        let serve_all = async move {
            while let Some(proxy) = added.recv().await {
                tokio::spawn(serve(Arc::clone(&shared), proxy));
            }
        };
        std::thread::Builder::new().name("links".to_owned()).spawn(move || runtime.block_on(serve_all))?;
        Ok(Self { network, proxies })
    }

    /// Listens at the address that the peers have `listed` for `node`, which itself listens at `target`.
    ///
    /// # Errors
    /// The listed address cannot be bound.
    pub fn add(&self, node: NodeId, listed: SocketAddr, target: SocketAddr) -> io::Result<()> {
        let listener = StdListener::bind(listed)?;
        listener.set_nonblocking(true)?;
        self.proxies.send(Proxy { listener, node, target }).map_err(|_| io::Error::other("the proxies have stopped"))
    }

    /// Sets how long data travels in one direction. [`Self::heal`] keeps it.
    pub fn set_latency(&self, pair: Pair, latency: Duration) {
        self.change(pair, |direction| direction.latency = latency);
    }

    /// Holds back all data in one direction.
    pub fn silence(&self, pair: Pair) {
        self.change(pair, |direction| direction.is_silent = true);
    }

    /// Makes one direction pause before each piece of data, so that a queue forms.
    pub fn throttle(&self, pair: Pair, pause: Duration) {
        self.change(pair, |direction| direction.pause = pause);
    }

    /// Closes the connections between two nodes. They may reconnect immediately.
    pub fn close(&self, pair: Pair) {
        self.change(pair, |direction| direction.closings += 1);
    }

    /// Removes all faults. Data that was held back is delivered.
    pub fn heal(&self) {
        self.network.directions.send_modify(|directions| {
            for direction in directions.values_mut() {
                direction.pause = Duration::ZERO;
                direction.is_silent = false;
            }
        });
    }

    /// How often a fault has held back data, delayed it or closed a connection.
    pub fn hits(&self) -> u64 {
        self.network.hits.load(Relaxed)
    }

    fn change(&self, pair: Pair, change: impl FnOnce(&mut Direction)) {
        self.network.directions.send_modify(|directions| change(directions.entry(pair).or_default()));
    }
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

async fn serve(network: Arc<Network>, proxy: Proxy) {
    let listener = TcpListener::from_std(proxy.listener).expect("the runtime has an I/O driver");
    loop {
        match listener.accept().await {
            Ok((near, _)) => drop(tokio::spawn(join(Arc::clone(&network), near, proxy.node, proxy.target))),
            // An error concerns one connection, which its dialler opens again.
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// The node that has sent a hello or a request for the metadata. `crates/transport` has both layouts.
fn dialler(hello: &[u8; HELLO_BYTES]) -> Option<NodeId> {
    let at = match &hello[..4] {
        b"ACHI" => 17,
        b"ACDR" => 12,
        _ => return None,
    };
    Some(NodeId(u32::from_be_bytes(*hello[at..].first_chunk()?)))
}

/// Forwards one connection until either side or a fault closes it. Closes it at once if the target is down.
async fn join(network: Arc<Network>, mut near: TcpStream, to: NodeId, target: SocketAddr) -> Option<()> {
    let mut hello = [0; HELLO_BYTES];
    near.read_exact(&mut hello).await.ok()?;
    let from = dialler(&hello)?;
    network.wait_for((from, to), |direction| !direction.is_silent).await;
    let mut far = TcpStream::connect(target).await.ok()?;
    near.set_nodelay(true).ok()?;
    far.set_nodelay(true).ok()?;
    far.write_all(&hello).await.ok()?;
    let (near_in, near_out) = near.into_split();
    let (far_in, far_out) = far.into_split();
    tokio::select! {
        () = carry(&network, (from, to), near_in, far_out) => {}
        () = carry(&network, (to, from), far_in, near_out) => {}
    }
    Some(())
}

/// Forwards one direction. It reads ahead only as far as its latency needs, so that a fault still blocks the sender.
async fn carry(network: &Network, pair: Pair, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let Direction { closings, latency, .. } = network.direction(pair);
    let window = Semaphore::new(if latency.is_zero() { PIECE_BYTES } else { WINDOW_BYTES });
    // The window bounds it.
    let (travelling, mut arriving) = mpsc::unbounded_channel();
    let read = async {
        let travelling = travelling;
        let mut buffer = vec![0; PIECE_BYTES];
        while let Ok(mut space) = window.acquire_many(PIECE_BYTES as u32).await
            && let Ok(count @ 1..) = from.read(&mut buffer).await
        {
            let due = Instant::now() + network.direction(pair).latency;
            if travelling.send((due, buffer[..count].to_vec(), space.split(count))).is_err() {
                return;
            }
        }
    };
    let write = async {
        while let Some((due, piece, _space)) = arriving.recv().await {
            // Even a timer that is due waits for the next millisecond.
            if due > Instant::now() {
                sleep_until(due).await;
            }
            let direction = network.direction(pair);
            if direction.is_silent || !direction.pause.is_zero() {
                network.hits.fetch_add(1, Relaxed);
                sleep(network.wait_for(pair, |direction| !direction.is_silent).await.pause).await;
            }
            if to.write_all(&piece).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        _ = network.wait_for(pair, |direction| direction.closings != closings) => {
            network.hits.fetch_add(1, Relaxed);
        }
        // What the sender wrote before it closed the connection still arrives.
        () = async { read.await; std::future::pending().await } => {}
        () = write => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::duplex;
    use tokio::time::timeout;

    const PAIR: Pair = (NodeId(1), NodeId(2));
    const LATENCY: Duration = Duration::from_millis(40);

    fn network(direction: Direction) -> Network {
        Network { directions: watch::Sender::new([(PAIR, direction)].into()), ..Network::default() }
    }

    /// How long `bytes` take to arrive.
    async fn travel_time(direction: Direction, bytes: usize) -> Duration {
        let sent = Vec::from_iter((0..bytes).map(|at| (at % 251) as u8));
        let mut received = Vec::new();
        let began = Instant::now();
        carry(&network(direction), PAIR, &sent[..], &mut received).await;
        assert!(received == sent);
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn latency_delays_a_window_of_data_once_and_a_pause_delays_each_piece() {
        let distant = Direction { latency: LATENCY, ..Direction::default() };
        assert_eq!(travel_time(Direction::default(), 10 * PIECE_BYTES).await, Duration::ZERO);
        assert_eq!(travel_time(distant, 1).await, LATENCY);
        assert_eq!(travel_time(distant, WINDOW_BYTES).await, LATENCY);
        assert_eq!(travel_time(distant, WINDOW_BYTES + 1).await, 2 * LATENCY);
        let throttled = Direction { pause: LATENCY, ..Direction::default() };
        assert_eq!(travel_time(throttled, 10 * PIECE_BYTES).await, 10 * LATENCY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_link_blocks_its_sender_and_delivers_nothing() {
        let network = network(Direction { is_silent: true, ..Direction::default() });
        let (mut sender, from) = duplex(PIECE_BYTES);
        let mut received = Vec::new();
        let data = vec![0; 3 * PIECE_BYTES];
        tokio::select! {
            () = carry(&network, PAIR, from, &mut received) => panic!("the link has closed"),
            sent = timeout(Duration::from_secs(60), sender.write_all(&data)) => assert!(sent.is_err()),
        }
        assert!(received.is_empty());
        assert_eq!(network.hits.load(Relaxed), 1);
    }
}
