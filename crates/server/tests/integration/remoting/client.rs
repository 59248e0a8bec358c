//! A blocking client of the remoting protocol.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

pub use duolog_rocketmq::testing::{Frame, SUCCESS};

use crate::common::LIMIT;

pub struct Client {
    pub socket: TcpStream,
    last_opaque: i32,
}

impl Client {
    pub fn connect(address: &str) -> Self {
        let socket = TcpStream::connect(address).expect("the node accepts connections");
        socket.set_read_timeout(Some(LIMIT)).expect("a valid timeout");
        socket.set_nodelay(true).expect("a TCP socket");
        Self { socket, last_opaque: 0 }
    }

    /// Writes a request, and returns its `opaque`.
    pub fn write(&mut self, request: Frame) -> i32 {
        self.last_opaque += 1;
        let frame = Frame { opaque: self.last_opaque, ..request }.encode();
        self.socket.write_all(&frame).expect("the connection is open");
        self.last_opaque
    }

    /// The next frame, which may be a request of the broker.
    pub fn read(&mut self) -> Frame {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length).expect("a frame");
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.socket.read_exact(&mut frame).expect("a complete frame");
        Frame::decode(frame.into())
    }

    /// The next response. Requests of the broker are skipped.
    pub fn response(&mut self) -> Frame {
        loop {
            let frame = self.read();
            if frame.is_response() {
                return frame;
            }
        }
    }

    /// Panics unless the next response is the one to this request.
    pub fn call(&mut self, request: Frame) -> Frame {
        let opaque = self.write(request);
        let response = self.response();
        assert_eq!(response.opaque, opaque, "{response:?}");
        response
    }

    /// The frames that arrive until the node closes the connection.
    pub fn read_until_closed(&mut self) -> Vec<Frame> {
        let mut frames = Vec::new();
        loop {
            match self.socket.peek(&mut [0]).map_err(|error| error.kind()) {
                Ok(0) | Err(ErrorKind::ConnectionReset) => return frames,
                Ok(_) => frames.push(self.read()),
                Err(error) => panic!("the node did not close the connection: {error}"),
            }
        }
    }

    /// Waits for the next byte, and returns whether the node closed the connection instead.
    pub fn is_closed(&mut self) -> bool {
        self.socket.read(&mut [0]).map_or_else(|error| error.kind() == ErrorKind::ConnectionReset, |bytes| bytes == 0)
    }
}
