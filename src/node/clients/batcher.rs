//! A batching channel between two threads.

use std::cell::RefCell;
use std::rc::Rc;
use tokio::sync::{Notify, mpsc};

/// Collects the items of one event loop turn and sends them as one batch, with one wake-up.
///
/// The client port's request permits bound its size: every item belongs to a request, except traces and notifications
/// of schema and peer changes.
pub(super) struct Batcher<T> {
    batch: RefCell<Vec<T>>,
    wake: Notify,
}

impl<T> Batcher<T> {
    pub(super) fn new() -> Rc<Self> {
        Rc::new(Self { batch: RefCell::default(), wake: Notify::new() })
    }

    pub(super) fn put(&self, item: T) {
        let mut batch = self.batch.borrow_mut();
        batch.push(item);
        if batch.len() == 1 {
            self.wake.notify_one();
        }
    }

    /// Forwards batches until the receiver is dropped. The first item wakes this task, so it runs after the tasks that
    /// were already runnable and batches their items too.
    pub(super) async fn run(self: Rc<Self>, to: mpsc::UnboundedSender<Vec<T>>) {
        loop {
            self.wake.notified().await;
            if to.send(self.batch.take()).is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Batcher;
    use tokio::sync::mpsc;
    use tokio::task::{LocalSet, spawn_local};

    #[test]
    fn items_of_one_turn_arrive_as_one_ordered_batch() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("runtime");
        LocalSet::new().block_on(&runtime, async {
            let (batcher, (to, mut from)) = (Batcher::new(), mpsc::unbounded_channel());
            let carrying = spawn_local(batcher.clone().run(to));
            (1..=3).for_each(|item| batcher.put(item));
            assert_eq!(from.recv().await, Some(vec![1, 2, 3]));
            batcher.put(4);
            assert_eq!(from.recv().await, Some(vec![4]));
            drop(from);
            batcher.put(5);
            carrying.await.expect("the task ends when the receiver is dropped");
        });
    }
}
