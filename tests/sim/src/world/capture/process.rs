//! The process of one command. Its effects become [`Demand`]s, which the world meets later. Dropping it is a kill.

use super::plan::Plan;
use super::store::{Locks, Operation};
use crate::checker::Rng;
use backup_commands::effects::{
    Condition, Effects, Exclusion, FileVersion, Link, Listing, Network, Pending, Store, VersionedFile, Written,
};
use backup_commands::{Error, Location, Mutant, Target};
use protocol::{Micros, NodeId, Now};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

struct Slot<T> {
    value: Option<T>,
    waker: Option<Waker>,
}

/// Takes the result of one effect to its command.
pub(in crate::world) struct Promise<T>(Rc<RefCell<Slot<T>>>);

impl<T> Promise<T> {
    pub(super) fn keep(self, value: T) {
        let mut slot = self.0.borrow_mut();
        slot.value = Some(value);
        if let Some(waker) = slot.waker.take() {
            waker.wake();
        }
    }
}

pub(super) fn promise<T: 'static>() -> (Promise<T>, Pending<'static, T>) {
    let slot = Rc::new(RefCell::new(Slot { value: None, waker: None }));
    let promise = Promise(Rc::clone(&slot));
    let result = poll_fn(move |context| {
        let mut slot = slot.borrow_mut();
        slot.waker = Some(context.waker().clone());
        slot.value.take().map_or(Poll::Pending, Poll::Ready)
    });
    (promise, Box::pin(result))
}

/// Keeps a [`Promise`] with a result that is on its way.
pub(super) type Delivery = Box<dyn FnOnce()>;

/// One incarnation of a node.
pub(super) type Peer = (NodeId, u32);

pub(super) enum Demand {
    Sleep(Micros, Promise<()>),
    Print(String),
    Store(Operation),
    Connect(String, Promise<Option<Peer>>),
    /// A request with its timeout.
    Relay(Peer, Vec<u8>, Micros, Promise<Result<Vec<u8>, String>>),
}

/// What a command sees of the world.
#[derive(Clone)]
pub(super) struct Surroundings {
    now: Rc<Cell<Now>>,
    rng: Rc<RefCell<Rng>>,
    demands: Rc<RefCell<Vec<Demand>>>,
    /// `None` if the store is a bucket.
    locks: Option<Locks>,
    part_bytes: usize,
    mutant: Option<Mutant>,
}

impl Surroundings {
    pub(super) fn new(seed: u64, locks: Option<Locks>, plan: &Plan) -> Self {
        Self {
            now: Rc::new(Cell::new(Now { mono: Micros(0), wall: Micros(0) })),
            rng: Rc::new(RefCell::new(Rng::from_seed(seed))),
            demands: Rc::default(),
            locks,
            part_bytes: plan.part_bytes,
            mutant: plan.mutant,
        }
    }

    pub(super) fn location(&self) -> Location {
        Location::new(Rc::new(self.clone()), Rc::new(self.clone()), None)
    }

    pub(super) fn target(&self, contacts: Vec<String>) -> Target {
        Target {
            env: Rc::new(self.clone()),
            network: Rc::new(self.clone()),
            contacts,
            addresses: Default::default(),
            cluster_id: None,
            signer: None,
            skip_hardened: false,
            hardened_only: None,
        }
    }

    fn demand<T: 'static>(&self, demand: impl FnOnce(Promise<T>) -> Demand) -> Pending<'static, T> {
        let (promise, result) = promise();
        self.demands.borrow_mut().push(demand(promise));
        result
    }
}

impl Effects for Surroundings {
    fn now(&self) -> Now {
        self.now.get()
    }

    fn sleep(&self, time: Micros) -> Pending<'_, ()> {
        self.demand(|promise| Demand::Sleep(time, promise))
    }

    fn random(&self, bytes: &mut [u8]) -> Result<(), Error> {
        bytes.fill_with(|| self.rng.borrow_mut().next_u64() as u8);
        Ok(())
    }

    fn say(&self, text: &str) {
        self.log(text.trim_end());
    }

    fn log(&self, line: &str) {
        self.demands.borrow_mut().push(Demand::Print(line.to_owned()));
    }

    fn part_bytes(&self) -> usize {
        self.part_bytes
    }

    fn mutant(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }
}

impl Network for Surroundings {
    fn connect(&self, address: &str) -> Pending<'_, Result<Rc<dyn Link>, Error>> {
        let refused = Error::Unavailable(format!("{address} refuses the connection"));
        let peer = self.demand(|promise| Demand::Connect(address.to_owned(), promise));
        Box::pin(async move {
            let link: Rc<dyn Link> = Rc::new(Connection(self.clone(), peer.await.ok_or(refused)?));
            Ok(link)
        })
    }
}

struct Connection(Surroundings, Peer);

impl Link for Connection {
    fn relay(&self, request: Vec<u8>, timeout: Micros) -> Pending<'_, Result<Vec<u8>, String>> {
        self.0.demand(|promise| Demand::Relay(self.1, request, timeout, promise))
    }

    fn notify(&self, request: Vec<u8>) {
        drop(self.relay(request, Micros::from_secs(20)));
    }
}

impl Store for Surroundings {
    fn name(&self) -> &str {
        "store"
    }

    fn get(&self, path: String) -> Pending<'_, Result<Option<VersionedFile>, Error>> {
        self.demand(|promise| Demand::Store(Operation::Get(path, promise)))
    }

    fn head(&self, path: String) -> Pending<'_, Result<Option<FileVersion>, Error>> {
        let file = self.get(path);
        Box::pin(async move { Ok(file.await?.map(|(_, version)| version)) })
    }

    fn put(&self, path: String, bytes: Vec<u8>, condition: Condition) -> Pending<'_, Result<Written, Error>> {
        self.demand(|promise| Demand::Store(Operation::Put(path, bytes, condition, promise)))
    }

    fn delete(&self, path: String) -> Pending<'_, Result<(), Error>> {
        self.demand(|promise| Demand::Store(Operation::Delete(path, promise)))
    }

    fn list(&self, folder: String) -> Pending<'_, Result<Listing, Error>> {
        self.demand(|promise| Demand::Store(Operation::List(folder, promise)))
    }

    fn lock(&self, folder: &str) -> Result<Exclusion, Error> {
        Ok(self.locks.as_ref().map_or(Exclusion::NeedsBucketLock, |locks| locks.take(folder)))
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A command that ends with a `T`.
pub(super) struct Process<T> {
    surroundings: Surroundings,
    command: Pending<'static, T>,
    woken: Arc<Woken>,
}

impl<T> Process<T> {
    pub(super) fn new<F: Future<Output = T> + 'static>(
        surroundings: Surroundings,
        command: impl FnOnce(Surroundings) -> F,
    ) -> Self {
        let command = Box::pin(command(surroundings.clone()));
        Self { surroundings, command, woken: Arc::new(Woken(AtomicBool::new(true))) }
    }

    /// Runs the command until it waits or ends.
    pub(super) fn run(&mut self, now: Now) -> (Vec<Demand>, Option<T>) {
        self.surroundings.now.set(now);
        let waker = Waker::from(Arc::clone(&self.woken));
        while self.woken.0.swap(false, Ordering::Relaxed) {
            if let Poll::Ready(result) = self.command.as_mut().poll(&mut Context::from_waker(&waker)) {
                return (self.surroundings.demands.take(), Some(result));
            }
        }
        (self.surroundings.demands.take(), None)
    }
}
