//! The TLS of one connection.

use std::io::{self, BufRead, Write};
use std::string::ToString;

use process_hub_core::id::Addr;
use process_hub_core::links::LinkId;
use rustls::{ClientConnection, Connection, ServerConnection};

use super::credentials::{Configs, Credentials, MAX_BUFFER_BYTES, PLACEHOLDER_NAME, describe_error, is_rejection};
use crate::{BoxError, SocketEvent, Sockets};

type Report<'a> = &'a mut dyn FnMut(SocketEvent<'_>);

#[derive(Debug)]
pub(super) struct Session {
    link: LinkId,
    dialled: Option<Addr>,
    tls: Connection,
    stage: Stage,
    /// How many of the caller's bytes are encrypted, and not yet reported as written.
    unreported: usize,
}

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    Handshake,
    Secured,
    Ended,
}

impl Session {
    pub(super) fn new(link: LinkId, dialled: Option<&str>, configs: Configs) -> Result<Self, BoxError> {
        let tls = match dialled {
            Some(_) => ClientConnection::new(configs.client, PLACEHOLDER_NAME.try_into()?)?.into(),
            None => ServerConnection::new(configs.server)?.into(),
        };
        Ok(Self {
            link,
            dialled: dialled.map(Addr::new),
            tls,
            stage: Stage::Handshake,
            unreported: 0,
        })
    }

    /// The dialled address, while the handshake waits for the other side.
    pub(super) fn unanswered_dial(&self) -> Option<&str> {
        self.dialled
            .as_deref()
            .filter(|_| self.stage == Stage::Handshake && !self.tls.wants_write())
    }

    pub(super) fn receive(&mut self, mut bytes: &[u8], credentials: &Credentials, report: Report<'_>) {
        while !bytes.is_empty() && self.stage != Stage::Ended {
            let Err(error) = self.decrypt_some(&mut bytes, credentials, report) else { continue };
            self.stage = Stage::Ended;

            let why = error.downcast_ref().map_or_else(|| error.to_string(), describe_error);
            if self.dialled.is_some() || error.downcast_ref().is_some_and(is_rejection) {
                report(SocketEvent::Untrusted(self.link, &why));
            } else {
                crate::log::debug!(why, "an incoming connection was closed");
                report(SocketEvent::Closed(self.link));
            }
        }
    }

    /// Reports all plaintext at once, because rustls takes no further bytes while its small buffer is full.
    fn decrypt_some(
        &mut self,
        bytes: &mut &[u8],
        credentials: &Credentials,
        report: Report<'_>,
    ) -> Result<(), BoxError> {
        self.tls.read_tls(bytes)?;
        let state = self.tls.process_new_packets()?;
        if self.stage == Stage::Handshake && !self.tls.is_handshaking() {
            let (exporter, names) = match &mut self.tls {
                Connection::Client(tls) => credentials.channel(tls),
                Connection::Server(tls) => credentials.channel(tls),
            }?;
            self.stage = Stage::Secured;
            report(SocketEvent::Secured(self.link, exporter, Some(&names)));
        }

        let mut reader = self.tls.reader();
        while let Ok(plaintext @ [_, ..]) = reader.fill_buf() {
            let len = plaintext.len();
            report(SocketEvent::Received(self.link, plaintext));
            reader.consume(len);
        }

        if state.peer_has_closed() {
            self.stage = Stage::Ended;
            report(SocketEvent::Closed(self.link));
        }

        Ok(())
    }

    /// Bytes count as written only once the socket has their whole record. So the node sees a stalled peer, and neither
    /// a close nor the end of the process drops written bytes. The exception is the node's hello, which rustls keeps
    /// during the handshake: taking the hello shows the node that the host has accepted the connection.
    pub(super) fn write(&mut self, bytes: &[u8], sockets: &mut dyn Sockets) -> usize {
        if self.unreported == 0 && self.stage != Stage::Ended && self.flush(sockets) {
            self.unreported = self
                .tls
                .writer()
                .write(&bytes[..bytes.len().min(MAX_BUFFER_BYTES)])
                .unwrap_or(0);
        }

        let written = if self.flush(sockets) { self.unreported.min(bytes.len()) } else { 0 };
        self.unreported -= written;
        written
    }

    /// Returns whether the socket has taken all records.
    pub(super) fn flush(&mut self, sockets: &mut dyn Sockets) -> bool {
        let mut socket = Socket { link: self.link, sockets };
        while self.tls.wants_write() && matches!(self.tls.write_tls(&mut socket), Ok(1..)) {}
        !self.tls.wants_write()
    }

    pub(super) fn close(mut self, sockets: &mut dyn Sockets) {
        // During the handshake, the peer would take this alert for a rejection of its certificate.
        if !self.tls.is_handshaking() {
            self.tls.send_close_notify();
        }
        self.flush(sockets);
    }
}

struct Socket<'a> {
    link: LinkId,
    sockets: &'a mut dyn Sockets,
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(self.sockets.write(self.link, bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
