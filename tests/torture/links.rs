//! TCP proxies between the nodes that can delay, stall or close each direction of a link.

use std::net::{SocketAddr, TcpListener as StdListener};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

const PIECE: usize = 64 << 10;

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

/// The links between all nodes. Each node connects to its peers through proxies.
pub(crate) struct Links {
    /// Indexed by `[from][to]`.
    directions: Vec<Vec<watch::Sender<Direction>>>,
    /// Indexed by `[from][to]`. The diagonal holds each node's real listen address.
    proxies: Vec<Vec<SocketAddr>>,
}

impl Links {
    /// Opens the proxies of nodes that listen at `peers`, on a thread of their own.
    pub(crate) fn open(peers: &[SocketAddr]) -> Self {
        let row = |_| peers.iter().map(|_| watch::Sender::new(Direction::default())).collect();
        let directions: Vec<Vec<watch::Sender<Direction>>> = (0..peers.len()).map(row).collect();
        let mut proxies = vec![peers.to_vec(); peers.len()];
        let mut listeners = Vec::new();
        for (from, to) in pairs(peers.len()) {
            let listener = StdListener::bind("127.0.0.1:0").expect("a port");
            listener.set_nonblocking(true).expect("the socket option is set");
            proxies[from][to] = listener.local_addr().expect("an address");
            listeners.push((listener, peers[to], directions[from][to].subscribe(), directions[to][from].subscribe()));
        }
        std::thread::spawn(move || run(listeners));
        Self { directions, proxies }
    }

    /// The peer addresses to put in a node's configuration.
    pub(crate) fn peers_of(&self, node: usize) -> &[SocketAddr] {
        &self.proxies[node]
    }

    /// Holds back all data from `from` to `to`.
    pub(crate) fn silence(&self, from: usize, to: usize) {
        self.directions[from][to].send_modify(|direction| direction.is_silent = true);
    }

    pub(crate) fn delay(&self, from: usize, to: usize, delay: Duration) {
        self.directions[from][to].send_modify(|direction| direction.delay = delay);
    }

    /// Closes the connections between two nodes. They may reconnect immediately.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.directions[from][to].send_modify(|direction| direction.cuts += 1);
    }

    /// Removes all faults. Data that was held back is delivered.
    pub(crate) fn heal(&self) {
        for direction in self.directions.iter().flatten() {
            direction.send_modify(|direction| *direction = Direction { cuts: direction.cuts, ..Direction::default() });
        }
    }
}

/// All ordered pairs of distinct nodes.
pub(crate) fn pairs(count: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..count).flat_map(move |from| (0..count).map(move |to| (from, to))).filter(|(from, to)| from != to)
}

/// A proxy's listener, its target, and the faults of the forward and reverse directions.
type Proxy = (StdListener, SocketAddr, watch::Receiver<Direction>, watch::Receiver<Direction>);

/// Runs the proxies until `Links` is dropped.
fn run(listeners: Vec<Proxy>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let Some(mut direction) = listeners.first().map(|proxy| proxy.2.clone()) else { return };
        for (listener, target, there, back) in listeners {
            let listener = TcpListener::from_std(listener).expect("a listener");
            tokio::spawn(serve(listener, target, there, back));
        }
        while direction.changed().await.is_ok() {}
    });
}

async fn serve(
    listener: TcpListener,
    target: SocketAddr,
    there: watch::Receiver<Direction>,
    back: watch::Receiver<Direction>,
) {
    while let Ok((near, _)) = listener.accept().await {
        tokio::spawn(join(near, target, there.clone(), back.clone()));
    }
}

/// Forwards one connection until either side closes it or it is cut. Closes it at once if the target is down.
async fn join(
    near: TcpStream,
    target: SocketAddr,
    mut there: watch::Receiver<Direction>,
    back: watch::Receiver<Direction>,
) {
    if there.wait_for(|direction| !direction.is_silent).await.is_err() {
        return;
    }
    let Ok(far) = TcpStream::connect(target).await else { return };
    for stream in [&near, &far] {
        stream.set_nodelay(true).expect("the socket option is set");
    }
    let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
    tokio::select! {
        () = carry(near_in, far_out, there) => {}
        () = carry(far_in, near_out, back) => {}
    }
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, mut direction: watch::Receiver<Direction>) {
    let cuts = direction.borrow().cuts;
    let mut piece = vec![0; PIECE];
    loop {
        let count = tokio::select! {
            read = from.read(&mut piece) => read.unwrap_or(0),
            _ = direction.wait_for(|direction| direction.cuts != cuts) => 0,
        };
        if count == 0 {
            return;
        }
        let Ok(open) = direction
            .wait_for(|direction| !direction.is_silent || direction.cuts != cuts)
            .await
            .map(|direction| *direction)
        else {
            return;
        };
        sleep(open.delay).await;
        if open.cuts != cuts || to.write_all(&piece[..count]).await.is_err() {
            return;
        }
    }
}
