//! A minimal native protocol v4 client, for requests that a driver would not send.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Socket timeout, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// STARTUP { CQL_VERSION: 3.0.0 }.
pub(crate) const STARTUP: &[u8] = b"\x04\0\0\x01\x01\0\0\0\x16\0\x01\0\x0bCQL_VERSION\0\x053.0.0";

pub(crate) const ERROR: u8 = 0;
pub(crate) const READY: u8 = 2;
pub(crate) const OPTIONS: u8 = 5;
pub(crate) const SUPPORTED: u8 = 6;
pub(crate) const QUERY: u8 = 7;
pub(crate) const RESULT: u8 = 8;
pub(crate) const PREPARE: u8 = 9;
pub(crate) const EXECUTE: u8 = 10;

/// Codes of ERROR.
pub(crate) const PROTOCOL: i32 = 0x000a;
pub(crate) const SYNTAX: i32 = 0x2000;
pub(crate) const INVALID: i32 = 0x2200;

/// A connection without a driver.
pub(crate) struct Raw(pub(crate) TcpStream);

/// A response envelope.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) opcode: u8,
    pub(crate) body: Vec<u8>,
}

/// How a statement is sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sent {
    pub(crate) is_prepared: bool,
    pub(crate) consistency: u16,
    pub(crate) has_serial: bool,
}

impl Raw {
    pub(crate) fn connect(address: &str) -> Self {
        let stream = TcpStream::connect(address).expect("connected");
        stream.set_read_timeout(Some(TIMEOUT)).expect("set");
        stream.set_write_timeout(Some(TIMEOUT)).expect("set");
        Self(stream)
    }

    /// Connects and does the handshake.
    pub(crate) fn open(address: &str) -> Self {
        let mut raw = Self::connect(address);
        raw.0.write_all(STARTUP).expect("taken");
        assert_eq!(raw.read().expect("answered").opcode, READY);
        raw
    }

    /// Sends an envelope. Fails if the server closes the connection or stops reading.
    pub(crate) fn send(&mut self, opcode: u8, body: &[u8]) -> io::Result<()> {
        self.0.write_all(&envelope(opcode, body))
    }

    pub(crate) fn read(&mut self) -> io::Result<Answer> {
        let mut header = [0; 9];
        self.0.read_exact(&mut header)?;
        let mut body = vec![0; u32::from_be_bytes([header[5], header[6], header[7], header[8]]) as usize];
        self.0.read_exact(&mut body)?;
        Ok(Answer { opcode: header[4], body })
    }

    pub(crate) fn ask(&mut self, opcode: u8, body: &[u8]) -> Answer {
        self.send(opcode, body).expect("taken");
        self.read().expect("answered")
    }

    pub(crate) fn query(&mut self, text: &[u8]) -> Answer {
        self.ask(QUERY, &query(text))
    }

    /// Runs a statement without markers.
    pub(crate) fn run(&mut self, text: &str, sent: Sent) -> Answer {
        let parameters = parameters(sent);
        if !sent.is_prepared {
            return self.ask(QUERY, &[&long_string(text.as_bytes())[..], &parameters].concat());
        }
        let prepared = self.ask(PREPARE, &long_string(text.as_bytes()));
        if prepared.opcode == ERROR {
            return prepared;
        }
        // The body starts with the result kind (4 bytes) and the length-prefixed statement id.
        let len = usize::from(u16::from_be_bytes([prepared.body[4], prepared.body[5]]));
        self.ask(EXECUTE, &[&prepared.body[4..6 + len], &parameters].concat())
    }

    /// Whether the server closes the connection before the read timeout.
    pub(crate) fn is_closed(&mut self) -> bool {
        let mut bytes = [0; 4096];
        loop {
            match self.0.read(&mut bytes) {
                Ok(0) => return true,
                Ok(_) => {}
                Err(error) => return error.kind() != io::ErrorKind::WouldBlock,
            }
        }
    }
}

impl Answer {
    /// The code and message of an ERROR response.
    pub(crate) fn error(&self) -> Option<(i32, String)> {
        let code = self.body.get(..4).filter(|_| self.opcode == ERROR)?;
        let text = String::from_utf8_lossy(self.body.get(6..)?).into_owned();
        Some((i32::from_be_bytes(code.try_into().ok()?), text))
    }
}

pub(crate) fn envelope(opcode: u8, body: &[u8]) -> Vec<u8> {
    let mut bytes = vec![4, 0, 0, 1, opcode];
    bytes.extend_from_slice(&(body.len() as u32).to_be_bytes());
    bytes.extend_from_slice(body);
    bytes
}

/// The body of a QUERY without values.
pub(crate) fn query(text: &[u8]) -> Vec<u8> {
    [&long_string(text)[..], &[0, 1, 0]].concat()
}

fn long_string(text: &[u8]) -> Vec<u8> {
    [&(text.len() as u32).to_be_bytes()[..], text].concat()
}

fn parameters(sent: Sent) -> Vec<u8> {
    let mut bytes = sent.consistency.to_be_bytes().to_vec();
    bytes.push(if sent.has_serial { 0x10 } else { 0 });
    if sent.has_serial {
        bytes.extend_from_slice(&8u16.to_be_bytes());
    }
    bytes
}
