use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

use auth::frame::{HEADER_LEN, MAC_LEN};

use crate::FrameStatus;
use crate::batch::PREFIX;
use crate::held::Held;
use crate::link::SendError;

/// A buffer that has grown beyond this size is shrunk after its frame is written.
const KEEP_MAX: usize = 1 << 20;

/// A message of this size is not queued while an identical one is. A sender repeats a request when its reply is late,
/// and a long queue would otherwise make itself longer.
const LARGE_BYTES: usize = 32 << 10;

/// A message of this size gets a frame of its own. It then cannot fill the queue for the small ones.
const BULK_BYTES: usize = 2 << 20;

/// The size of a piece, and of a frame of several held messages.
const HELD_FRAME_BYTES: usize = 1 << 20;

/// The messages queued for one peer, already laid out as a frame payload. One buffer is filled while another is
/// written.
#[derive(Debug)]
pub(crate) struct Queue {
    state: Mutex<State>,
    queue_max: usize,
    payload_max: usize,
    oversized_max: usize,
    hasher: RandomState,
}

#[derive(Debug)]
struct State {
    /// [`HEADER_LEN`] spare bytes, then the payload.
    waiting: Vec<u8>,
    count: u32,
    /// The buffer that replaces `waiting` when a frame is taken.
    spare: Vec<u8>,
    /// Payload bytes being written.
    in_flight: usize,
    /// The frames of the bulk messages, each with its hash, and the size of their payloads.
    bulk: VecDeque<(Taken, u64)>,
    bulk_bytes: usize,
    held: Held,
    /// Whether the last frame that was taken had bulk or held messages, and whether the last such frame had held ones.
    was_bulk: bool,
    was_held: bool,
    /// The hashes of the large messages in `waiting`, and of those being written. A collision is like a lost message.
    large: Vec<u64>,
    large_in_flight: Vec<u64>,
    closed: bool,
}

/// The messages removed from the queue for one frame, preceded by space for the header.
#[derive(Debug)]
pub(crate) struct Taken {
    pub(crate) frame: Vec<u8>,
    /// The whole messages in it.
    pub(crate) count: u32,
    /// The messages that end in it. That includes one whose last piece it has.
    pub(crate) ended: u32,
}

/// Selects the queue limit that applies to a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// New work: refused beyond `queue_max`, bytes being written included.
    New,
    /// A transaction in flight: accepted while the queue fits in one frame.
    InFlight,
}

impl State {
    /// Whether the large message with this hash waits or is being written.
    fn holds(&self, hash: u64) -> bool {
        self.large.contains(&hash)
            || self.large_in_flight.contains(&hash)
            || self.bulk.iter().any(|(_, queued)| *queued == hash)
            || self.held.has(hash)
    }

    /// The next frame of bulk or of held messages, which take turns.
    fn take_bulk(&mut self, payload_max: usize) -> Option<Taken> {
        if (self.bulk.is_empty() || !self.was_held)
            && let Some(taken) = self.held.take(HELD_FRAME_BYTES.min(payload_max), &mut self.large_in_flight)
        {
            self.was_held = true;
            return Some(taken);
        }
        let (taken, hash) = self.bulk.pop_front()?;
        self.bulk_bytes -= taken.frame.len() - HEADER_LEN;
        self.large_in_flight.push(hash);
        self.was_held = false;
        Some(taken)
    }
}

impl Queue {
    pub(crate) fn new(queue_max: usize, payload_max: usize, oversized_max: usize) -> Self {
        let state = State {
            waiting: vec![0; HEADER_LEN],
            count: 0,
            spare: vec![0; HEADER_LEN],
            in_flight: 0,
            bulk: VecDeque::new(),
            bulk_bytes: 0,
            held: Held::default(),
            was_bulk: false,
            was_held: false,
            large: Vec::new(),
            large_in_flight: Vec::new(),
            closed: false,
        };
        Self { state: Mutex::new(state), queue_max, payload_max, oversized_max, hasher: RandomState::new() }
    }

    /// The longest message that fits a frame of the configured size.
    fn standard_max(&self) -> usize {
        self.payload_max - PREFIX
    }

    /// The longest message that fits a frame of its own.
    pub(crate) fn whole_max(&self) -> usize {
        self.standard_max().max(self.oversized_max)
    }

    fn hash_of(&self, message: &[u8]) -> Option<u64> {
        (message.len() >= LARGE_BYTES).then(|| self.hasher.hash_one(message))
    }

    /// Appends a message. Returns true if the caller must wake the writer.
    pub(crate) fn push(&self, message: &[u8], priority: Priority) -> Result<bool, SendError> {
        let hash = self.hash_of(message);
        self.append(&mut self.lock(), message, hash, priority)
    }

    /// Like [`Self::push`], but holds a message for which there is no space, or which must travel in pieces.
    pub(crate) fn push_or_hold(&self, message: &[u8]) -> Result<bool, SendError> {
        let hash = self.hash_of(message);
        let state = &mut *self.lock();
        let is_split = message.len() > self.whole_max();
        // Under a steady overload, large messages that went ahead would leave the held ones little of the bandwidth.
        let waits_its_turn = hash.is_some() && state.held.bytes() > 0 && !state.held.is_full();
        if !is_split && !waits_its_turn {
            match self.append(state, message, hash, Priority::InFlight) {
                Err(SendError::Full) => {}
                result => return result,
            }
        }
        if state.closed {
            return Err(SendError::Closed);
        }
        if hash.is_some_and(|hash| state.holds(hash)) {
            return Ok(false);
        }
        if state.held.is_full() {
            return Err(SendError::Full);
        }
        state.held.push(message, hash, is_split);
        Ok(true)
    }

    fn append(
        &self,
        state: &mut State,
        message: &[u8],
        hash: Option<u64>,
        priority: Priority,
    ) -> Result<bool, SendError> {
        let needed = PREFIX + message.len();
        let max = self.whole_max();
        let len = match u32::try_from(message.len()) {
            Ok(len) if message.len() <= max => len,
            _ => return Err(SendError::TooLong { len: message.len(), max }),
        };
        if state.closed {
            return Err(SendError::Closed);
        }
        if hash.is_some_and(|hash| state.holds(hash)) {
            return Ok(false);
        }
        if let Some(hash) = hash.filter(|_| priority == Priority::InFlight && message.len() >= BULK_BYTES) {
            if state.bulk_bytes + message.len() > max {
                return Err(SendError::Full);
            }
            let mut frame = Vec::with_capacity(HEADER_LEN + needed + FrameStatus::LEN + MAC_LEN);
            frame.resize(HEADER_LEN, 0);
            frame.extend_from_slice(&len.to_be_bytes());
            frame.extend_from_slice(message);
            state.bulk.push_back((Taken { frame, count: 1, ended: 1 }, hash));
            state.bulk_bytes += needed;
            return Ok(true);
        }
        let payload = state.waiting.len() - HEADER_LEN;
        let fits = match priority {
            Priority::New => payload + if state.was_bulk { 0 } else { state.in_flight } + needed <= self.queue_max,
            Priority::InFlight => payload + needed <= self.payload_max,
        };
        if !fits || state.count == u32::MAX {
            return Err(SendError::Full);
        }
        state.waiting.extend_from_slice(&len.to_be_bytes());
        state.waiting.extend_from_slice(message);
        state.large.extend(hash);
        state.count += 1;
        Ok(state.count == 1)
    }

    /// Removes the messages of the next frame, or returns `None` if the queue is empty. Bulk and held messages take
    /// turns with the others, so that neither kind holds the other up for long.
    pub(crate) fn take(&self) -> Option<Taken> {
        let state = &mut *self.lock();
        if (state.count == 0 || !state.was_bulk)
            && let Some(taken) = state.take_bulk(self.payload_max)
        {
            state.in_flight = taken.frame.len() - HEADER_LEN;
            state.was_bulk = true;
            return Some(taken);
        }
        if state.count == 0 {
            return None;
        }
        state.was_bulk = false;
        let next = std::mem::take(&mut state.spare);
        let frame = std::mem::replace(&mut state.waiting, if next.is_empty() { vec![0; HEADER_LEN] } else { next });
        state.in_flight = frame.len() - HEADER_LEN;
        state.large_in_flight.append(&mut state.large);
        let count = std::mem::take(&mut state.count);
        Some(Taken { frame, count, ended: count })
    }

    /// Returns a written frame's buffer for reuse.
    pub(crate) fn written(&self, mut frame: Vec<u8>) {
        frame.truncate(HEADER_LEN);
        if frame.capacity() > KEEP_MAX {
            frame.shrink_to(HEADER_LEN + MAC_LEN);
        }
        let mut state = self.lock();
        state.in_flight = 0;
        state.large_in_flight.clear();
        state.spare = frame;
    }

    /// Payload bytes waiting or being written.
    pub(crate) fn len(&self) -> usize {
        let state = self.lock();
        state.waiting.len() - HEADER_LEN + state.bulk_bytes + state.held.bytes() + state.in_flight
    }

    /// Refuses further messages but keeps the queued ones.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
    }

    /// Ignores lock poisoning: a panic while copying bytes leaves the state consistent.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use auth::Payload;

    use super::*;
    use crate::Batch;
    use crate::held::HELD_MAX;

    fn messages(taken: &Taken) -> Vec<Vec<u8>> {
        let payload = Payload { bytes: &taken.frame[HEADER_LEN..], count: taken.count };
        Batch::parse(payload).unwrap().iter().map(<[u8]>::to_vec).collect()
    }

    #[test]
    fn everything_waiting_becomes_one_frame() {
        let queue = Queue::new(1000, 2000, 0);
        assert_eq!(queue.push(b"one", Priority::New), Ok(true));
        assert_eq!(queue.push(b"", Priority::InFlight), Ok(false));
        let taken = queue.take().unwrap();
        assert_eq!(messages(&taken), [b"one".to_vec(), vec![]]);
        assert!(queue.take().is_none());
        queue.written(taken.frame);
        assert_eq!(queue.push(b"two", Priority::New), Ok(true));
        assert_eq!(messages(&queue.take().unwrap()), [b"two"]);
    }

    #[test]
    fn bulk_messages_take_turns_with_small_ones_and_leave_them_their_space() {
        let queue = Queue::new(100, 200, 3 * BULK_BYTES);
        let bulk = |byte| vec![byte; BULK_BYTES];
        for message in [bulk(1), bulk(1), bulk(2)] {
            queue.push(&message, Priority::InFlight).unwrap();
        }
        assert_eq!(queue.push(&vec![0; 2 * BULK_BYTES], Priority::InFlight), Err(SendError::Full));
        assert!(matches!(queue.push(&vec![0; 3 * BULK_BYTES + 1], Priority::InFlight), Err(SendError::TooLong { .. })));
        let mut frames = Vec::new();
        while let Some(taken) = queue.take() {
            if frames.is_empty() {
                queue.push(b"small", Priority::New).unwrap();
            }
            frames.push(messages(&taken));
            queue.written(taken.frame);
        }
        assert!(frames == [[bulk(1)], [b"small".to_vec()], [bulk(2)]]);
        assert_eq!(queue.len(), 0);
    }

    #[test]
    fn messages_that_meet_a_full_queue_are_held_and_share_frames() {
        let queue = Queue::new(20, 30, 0);
        for byte in 0..5 {
            queue.push_or_hold(&[byte; 10]).unwrap();
        }
        assert_eq!(queue.push(&[9; 10], Priority::InFlight), Err(SendError::Full));
        let mut frames = Vec::new();
        while let Some(taken) = queue.take() {
            frames.push(Vec::from_iter(messages(&taken).iter().map(|message| message[0])));
            queue.written(taken.frame);
        }
        assert_eq!(frames, [vec![2, 3], vec![0, 1], vec![4]]);
        assert_eq!(queue.len(), 0);
    }

    #[test]
    fn pieces_take_turns_with_small_messages_and_are_not_repeated() {
        let queue = Queue::new(100, LARGE_BYTES, 0);
        let long = vec![7; 2 * LARGE_BYTES];
        let mut frames = Vec::new();
        queue.push_or_hold(&long).unwrap();
        while let Some(taken) = queue.take() {
            assert_eq!(queue.push_or_hold(&long), Ok(false));
            if frames.is_empty() {
                queue.push_or_hold(b"small").unwrap();
            }
            frames.push((taken.count, taken.ended));
            queue.written(taken.frame);
        }
        assert_eq!(frames, [(0, 0), (1, 1), (0, 0), (0, 1)]);
        assert_eq!(queue.len(), 0);
    }

    #[test]
    fn held_messages_have_a_limit_that_leaves_small_ones_their_space() {
        let queue = Queue::new(100, 100, 0);
        // They are small enough to need no hash.
        let message = vec![0; LARGE_BYTES - 1];
        let accepted = (0..4096).take_while(|_| queue.push_or_hold(&message).is_ok()).count();
        assert!((HELD_MAX..HELD_MAX + 2 * LARGE_BYTES).contains(&queue.len()), "{accepted} messages");
        assert_eq!(queue.push_or_hold(&message), Err(SendError::Full));
        assert_eq!(queue.push_or_hold(b"small"), Ok(true));
    }

    #[test]
    fn bytes_being_written_count_against_new_work() {
        let queue = Queue::new(20, 30, 0);
        queue.push(&[0; 12], Priority::New).unwrap();
        let taken = queue.take().unwrap();
        assert_eq!(queue.push(&[0; 1], Priority::New), Err(SendError::Full));
        assert_eq!(queue.push(&[0; 1], Priority::InFlight), Ok(true));
        queue.written(taken.frame);
        assert_eq!(queue.len(), 5);
        assert_eq!(queue.push(&[0; 1], Priority::New), Ok(false));
    }

    #[test]
    fn begun_work_is_bounded_by_one_frame() {
        let queue = Queue::new(20, 30, 0);
        queue.push(&[0; 20], Priority::InFlight).unwrap();
        assert_eq!(queue.push(&[0; 3], Priority::InFlight), Err(SendError::Full));
        assert_eq!(queue.push(&[0; 2], Priority::InFlight), Ok(false));
        assert_eq!(queue.push(&[0; 27], Priority::InFlight), Err(SendError::TooLong { len: 27, max: 26 }));
    }

    #[test]
    fn large_message_is_not_repeated_until_it_has_been_written() {
        let queue = Queue::new(1 << 20, 1 << 20, 0);
        let [first, second] = [1, 2].map(|last| [vec![0; LARGE_BYTES], vec![last]].concat());
        let push_all = |all: &[&[u8]]| {
            for message in all {
                queue.push(message, Priority::InFlight).unwrap();
            }
        };
        push_all(&[&first, b"small", &first, b"small"]);
        let taken = queue.take().unwrap();
        assert!(messages(&taken) == [&first[..], b"small", b"small"]);
        push_all(&[&first, &second]);
        queue.written(taken.frame);
        push_all(&[&first, &second]);
        assert!(messages(&queue.take().unwrap()) == [second, first]);
    }

    /// Offers 10 MB of messages without draining the queue and returns its size.
    fn size_when_flooded(queue: &Queue) -> usize {
        for _ in 0..10_000 {
            let _ = queue.push(&[0; 1000], Priority::New);
        }
        queue.len()
    }

    #[test]
    fn queue_for_a_stalled_peer_stays_within_its_limit() {
        let bound = 100_000;
        assert!(size_when_flooded(&Queue::new(bound, bound, 0)) <= bound);
        assert!(
            size_when_flooded(&Queue::new(usize::MAX, usize::MAX, 0)) > bound,
            "an unbounded queue must exceed the limit"
        );
    }

    #[test]
    fn closed_queue_refuses_new_messages_and_keeps_queued_ones() {
        let queue = Queue::new(100, 100, 0);
        queue.push(b"last", Priority::New).unwrap();
        queue.close();
        assert_eq!(queue.push(b"late", Priority::InFlight), Err(SendError::Closed));
        assert_eq!(messages(&queue.take().unwrap()), [b"last"]);
    }

    #[test]
    fn memory_of_a_burst_is_released() {
        let queue = Queue::new(4 << 20, 4 << 20, 0);
        queue.push(&vec![0; 2 << 20], Priority::New).unwrap();
        queue.written(queue.take().unwrap().frame);
        assert!(queue.lock().spare.capacity() < KEEP_MAX);
    }
}
