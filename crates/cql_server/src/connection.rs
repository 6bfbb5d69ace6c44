//! The I/O task of one client connection. It leaves all CQL handling to [`Session`].
//!
//! All requests from one socket read are handled before their responses are sent in one write. Later responses collect
//! in the [`Outbox`] and wake the task once.

use crate::codec::{Cut, Input, Output};
use crate::envelope::Prefix;
use crate::error::Error;
use crate::limits::admission::ConnectionSlot;
use crate::limits::intake::Receiving;
use crate::outbox::Outbox;
use crate::server::Server;
use crate::session::{Session, Step};
use crate::timeout::{Awaited, Timeout};
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWrite};

/// The number of socket reads after which the task yields.
const TURNS_MAX: usize = 8;
/// The further reads inside requests of at least [`BULK_BYTES`]. They only copy, and a driver that finds its socket full
/// may fail its next requests.
const BULK_TURNS_MAX: usize = 128;
const BULK_BYTES: usize = 64 << 10;
/// Bytes read and discarded after shutdown, so that the client receives the final error instead of a TCP reset.
const LINGER_MAX_BYTES: usize = 1 << 20;

/// The future that serves one connection until it closes.
pub(crate) struct Connection {
    stream: Stream,
    server: Rc<Server>,
    outbox: Rc<Outbox>,
    input: Input,
    session: Session,
    timeout: Timeout,
    phase: Phase,
    /// Requests decoded so far.
    served: u64,
    /// Bytes written to the socket so far.
    sent: u64,
    /// This connection's share of the server's count of partially received request bytes.
    held_input: usize,
    /// Its share of the count of those that clients without a proven key have sent.
    held_unproven: usize,
    receiving: Receiving,
    slot: Option<ConnectionSlot>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Open,
    /// The port requires TLS and the client did not use it. Its first request gets an error.
    LackingTls,
    /// The client has closed its side. Responses to requests in flight are still sent.
    TxnOutcome,
    /// The server closes the connection once the buffered output is sent.
    Closing,
    Lingering {
        left_bytes: usize,
    },
}

/// What the task does after one iteration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Turn {
    Again,
    Wait,
    Done,
}

impl Connection {
    pub(crate) fn new(stream: Stream, slot: ConnectionSlot, server: Rc<Server>) -> Self {
        let address = (slot.address(), stream.peer_port().unwrap_or(0)).into();
        let outbox = server.open_outbox(address);
        let session = Session::new(Rc::clone(&server), Rc::clone(&outbox), address, stream.is_tls());
        let input = Input::new(server.config().handshake_max_bytes);
        let (timeout, phase, slot) = (Timeout::default(), Phase::Open, Some(slot));
        Self {
            stream,
            server,
            outbox,
            input,
            session,
            timeout,
            phase,
            served: 0,
            sent: 0,
            held_input: 0,
            held_unproven: 0,
            receiving: Receiving::default(),
            slot,
        }
    }

    /// Makes the connection refuse its client for not using TLS.
    pub(crate) fn lacking_tls(mut self) -> Self {
        self.phase = Phase::LackingTls;
        self
    }

    fn turn(&mut self, cx: &mut Context<'_>) -> Result<Turn, io::Error> {
        if self.outbox.has_overflowed() {
            tracing::info!("closed a client that does not read its answers");
            return Ok(Turn::Done);
        }
        self.serve_retries();
        if !matches!(self.phase, Phase::Open | Phase::LackingTls) {
            self.receiving.end();
        }
        match self.phase {
            Phase::Open => self.turn_open(cx),
            Phase::LackingTls => self.turn_lacking_tls(cx),
            Phase::TxnOutcome => {
                let flushed = self.flush(cx)?;
                let is_over = flushed && self.outbox.in_flight() == 0;
                Ok(if is_over { Turn::Done } else { Turn::Wait })
            }
            Phase::Closing => {
                if !self.flush(cx)? || Pin::new(&mut self.stream).poll_shutdown(cx)?.is_pending() {
                    return Ok(Turn::Wait);
                }
                self.phase = Phase::Lingering { left_bytes: LINGER_MAX_BYTES };
                Ok(Turn::Again)
            }
            Phase::Lingering { left_bytes } => {
                let Poll::Ready(len) = self.read(cx, usize::MAX, |_, bytes| bytes.len()) else { return Ok(Turn::Wait) };
                let len = len?;
                self.phase = Phase::Lingering { left_bytes: left_bytes.saturating_sub(len) };
                Ok(if len == 0 || len >= left_bytes { Turn::Done } else { Turn::Again })
            }
        }
    }

    /// Waits for the first request, because a driver reports only an error with that request's version and stream id.
    fn turn_lacking_tls(&mut self, cx: &mut Context<'_>) -> Result<Turn, io::Error> {
        let (stream, error) = match self.input.next() {
            Ok(None) if self.server.is_closing() => return Ok(Turn::Done),
            Ok(None) => {
                let Poll::Ready(len) = self.read_input(cx)? else { return Ok(Turn::Wait) };
                return Ok(if len == 0 { Turn::Done } else { Turn::Again });
            }
            Ok(Some(Cut::Envelope(header, _) | Cut::TooLarge(header))) => {
                self.outbox.set_version(header.version);
                (
                    header.stream,
                    Error::Protocol("this node requires TLS; turn on TLS (SSL) in the client, or pass --tls-ca".into()),
                )
            }
            Err(fatal) => (fatal.stream.max(0), fatal.error),
        };
        self.outbox.send_error(stream, Prefix::NONE, &error);
        self.outbox.close();
        self.phase = Phase::Closing;
        Ok(Turn::Again)
    }

    /// Retries the requests that waited for a schema refresh, for memory or for another thread.
    fn serve_retries(&mut self) {
        while let Some(retry) = self.outbox.take_retry() {
            self.outbox.set_version(retry.header.version);
            self.session.handle_retry(retry);
        }
    }

    fn turn_open(&mut self, cx: &mut Context<'_>) -> Result<Turn, io::Error> {
        let served = self.served;
        let has_served_all = self.serve();
        let step = self.session.poll_login(cx);
        self.take_step(step);
        // A schema refresh completes immediately if the node has no peer to ask.
        self.serve_retries();
        self.bound_input();
        self.flush(cx)?;
        if self.served != served {
            self.receiving.end();
        }
        if self.phase != Phase::Open {
            return Ok(Turn::Again);
        }
        if (self.server.is_closing() || self.outbox.is_evicted()) && self.outbox.in_flight() == 0 {
            self.phase = Phase::Closing;
            return Ok(Turn::Again);
        }
        if !self.may_serve() {
            // No read will find the end of the input, and scans must still learn that their client has left.
            if self.stream.has_peer_closed(cx) {
                self.outbox.end_input();
            }
            self.receiving.end();
            return Ok(Turn::Wait);
        }
        if !has_served_all {
            return Ok(Turn::Again);
        }
        match self.read_input(cx) {
            Poll::Pending => Ok(Turn::Wait),
            Poll::Ready(len) => {
                if len? == 0 {
                    self.outbox.end_input();
                    self.phase = Phase::TxnOutcome;
                }
                Ok(Turn::Again)
            }
        }
    }

    /// Back-pressure: requests stay in the socket while too many or too large ones are in flight, or too much output is unsent.
    fn may_serve(&self) -> bool {
        let config = self.server.config();
        let is_below_limit =
            self.outbox.in_flight() < config.connection_in_flight_max || self.session.throws_on_overload();
        let bytes_max =
            if self.session.is_unproven() { config.handshake_max_bytes } else { self.server.connection_bytes_max() };
        let is_light = self.outbox.load().bytes() < bytes_max;
        is_below_limit
            && is_light
            && self.outbox.pending() <= config.output_pause_bytes
            && !self.session.is_logging_in()
            && !self.outbox.is_evicted()
    }

    /// Handles buffered requests; returns `false` if it stopped before the input was exhausted.
    fn serve(&mut self) -> bool {
        while self.phase == Phase::Open && self.may_serve() {
            let cut = self.input.next();
            self.served += u64::from(matches!(cut, Ok(Some(_))));
            let step = match cut {
                Ok(None) => return true,
                Ok(Some(Cut::Envelope(header, body))) => {
                    self.outbox.set_version(header.version);
                    self.session.handle(&header, body)
                }
                Ok(Some(Cut::TooLarge(header))) => {
                    self.outbox.set_version(header.version);
                    let max = self.server.config().envelope_max_bytes;
                    let len = header.body_len;
                    let text =
                        format!("request of {len} bytes; the limit here is {max} bytes ([client_port] envelope_max)");
                    self.outbox.send_error(header.stream, Prefix::NONE, &Error::Invalid(text));
                    Step::Continue
                }
                Err(fatal) => {
                    tracing::debug!(error = %fatal.error, "closing a connection");
                    self.outbox.send_error(fatal.stream.max(0), Prefix::NONE, &fatal.error);
                    Step::Close
                }
            };
            self.take_step(step);
        }
        false
    }

    fn take_step(&mut self, step: Step) {
        match step {
            Step::Continue => {}
            Step::Challenged => {
                self.input.set_segmented(self.outbox.version() >= 5);
                self.input.set_compression(self.session.compression());
            }
            Step::Opened => {
                let segmented = self.outbox.version() >= 5;
                self.input.open(self.server.config().envelope_max_bytes, segmented);
                self.input.set_compression(self.session.compression());
            }
            Step::Close => {
                self.outbox.close();
                self.phase = Phase::Closing;
            }
        }
    }

    /// Counts the buffered input. Closes this connection if those without a proven key exceed their memory limit.
    fn bound_input(&mut self) {
        self.server.hold_input(&mut self.held_input, self.input.buffered());
        // The MAC of a request can be checked only once all of it has arrived.
        let unproven = if self.session.is_unproven() { self.input.buffered() + self.outbox.load().bytes() } else { 0 };
        let unproven = unproven.saturating_sub(self.server.config().handshake_max_bytes);
        if !self.server.hold_unproven(&mut self.held_unproven, unproven) {
            let text = "too many large requests come from connections that have not shown a valid key yet; retry later";
            self.close_with(&Error::Overloaded(text.into()));
        }
    }

    /// Sends `error` and closes the connection.
    fn close_with(&mut self, error: &Error) {
        self.outbox.send_error(0, Prefix::NONE, error);
        self.outbox.close();
        self.phase = Phase::Closing;
    }

    /// Writes buffered output; returns `false` if the socket would block.
    fn flush(&mut self, cx: &mut Context<'_>) -> Result<bool, io::Error> {
        while self.outbox.pending() > 0 {
            let stream = Pin::new(&mut self.stream);
            let written = self.outbox.with_output(|output| stream.poll_write(cx, output.chunk()));
            let Poll::Ready(written) = written? else { return Ok(false) };
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.outbox.with_output(|output| output.advance(written));
            self.sent += written as u64;
        }
        Ok(Pin::new(&mut self.stream).poll_flush(cx)?.is_ready())
    }

    fn read_input(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, io::Error>> {
        let limit = ready!(self.receiving.poll_limit(self.server.group(), self.input.buffered(), cx));
        self.read(cx, limit, |connection, bytes| {
            connection.input.push(bytes);
            bytes.len()
        })
    }

    /// Reads once into the scratch buffer all connections share.
    fn read(
        &mut self,
        cx: &mut Context<'_>,
        limit: usize,
        mut take: impl FnMut(&mut Self, &[u8]) -> usize,
    ) -> Poll<Result<usize, io::Error>> {
        let server = Rc::clone(&self.server);
        let mut scratch = server.scratch();
        scratch.clear();
        let mut limited = (&mut self.stream).take(limit as u64);
        ready!(pin!(limited.read_buf(&mut *scratch)).poll(cx))?;
        Poll::Ready(Ok(take(self, &scratch)))
    }

    /// The client action that this idle connection waits for, if a timeout applies to it.
    fn awaited(&self) -> Option<Awaited> {
        match self.phase {
            Phase::Lingering { .. } => Some(Awaited::Linger),
            _ if !self.session.is_open() || self.session.is_unproven() => Some(Awaited::Login),
            _ if self.outbox.pending() > 0 || self.stream.needs_flush() => Some(Awaited::Reader { sent: self.sent }),
            // The request timeout does not run while back-pressure stops the server from reading.
            Phase::Open if self.may_serve() && self.input.is_within_request() => {
                Some(Awaited::Request { served: self.served })
            }
            _ => None,
        }
    }

    /// Checks the timeout of an idle connection, and closes the connection if it has expired.
    fn rest(&mut self, cx: &mut Context<'_>) -> Turn {
        let is_idle = self.outbox.in_flight() == 0;
        // Only a connection that pipelines its requests is likely to fill its buffer again soon.
        self.input.trim(self.outbox.in_flight() <= 1);
        if is_idle {
            self.outbox.with_output(Output::trim);
        }
        let awaited = self.awaited();
        if !self.timeout.is_late(awaited, self.server.config(), cx) {
            return Turn::Wait;
        }
        match awaited {
            Some(Awaited::Request { .. }) => {
                let time = self.server.config().request_timeout;
                self.close_with(&Error::Protocol(format!("a request had not arrived in full after {time:?}")));
                Turn::Again
            }
            // A client whose first MAC is being checked still gets its replies.
            Some(Awaited::Login) if self.outbox.in_flight() > 0 => {
                self.phase = Phase::TxnOutcome;
                Turn::Wait
            }
            Some(Awaited::Reader { .. }) => {
                tracing::info!("closed a client that does not read its answers");
                Turn::Done
            }
            _ => Turn::Done,
        }
    }
}

impl Future for Connection {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.outbox.take_waker();
        let mut turns = 0;
        let mut bulk_turns = 0;
        while turns < TURNS_MAX && bulk_turns < BULK_TURNS_MAX {
            let served = self.served;
            let turn = self.turn(cx).map(|turn| if turn == Turn::Wait { self.rest(cx) } else { turn });
            match turn {
                Ok(Turn::Again) if self.served == served && self.held_input >= BULK_BYTES => bulk_turns += 1,
                Ok(Turn::Again) => turns += 1,
                Ok(Turn::Wait) => {
                    self.outbox.rest(cx.waker());
                    return Poll::Pending;
                }
                Ok(Turn::Done) => return Poll::Ready(()),
                Err(error) => {
                    tracing::debug!(%error, "connection lost");
                    return Poll::Ready(());
                }
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.outbox.close();
        self.server.hold_input(&mut self.held_input, 0);
        self.server.hold_unproven(&mut self.held_unproven, 0);
        // Requests in flight keep the outbox.
        self.outbox.with_output(|output| *output = Output::default());
        self.slot.take();
    }
}
