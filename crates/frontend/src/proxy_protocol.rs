//! HAProxy's PROXY protocol, versions 1 and 2. A load balancer states the client's address before any other byte.

use std::io;
use std::net::SocketAddr;

use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The longest version 1 header, by its specification.
const TEXT_BYTES_MAX: usize = 107;
/// The fixed part of a version 2 header. Its last two bytes are the length of the rest.
const BINARY_PREFIX_BYTES: usize = 16;
/// The longest rest that is accepted.
const BINARY_BYTES_MAX: usize = 4 << 10;

/// Reads exactly one header. Returns the client's address, or `None` for a connection of the load balancer itself.
///
/// # Errors
/// `InvalidData` if the stream starts with anything else; I/O errors.
pub async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    match stream.read_u8().await? {
        first @ b'P' => read_text(stream, vec![first]).await,
        first @ b'\r' => read_binary(stream, vec![first]).await,
        other => Err(invalid(format!("the first byte is {other:#04x}"))),
    }
}

async fn read_text(stream: &mut (impl AsyncRead + Unpin), mut header: Vec<u8>) -> io::Result<Option<SocketAddr>> {
    while !header.ends_with(b"\n") && header.len() < TEXT_BYTES_MAX {
        header.push(stream.read_u8().await?);
    }
    if !header.is_ascii() || !header.ends_with(b"\r\n") {
        return Err(invalid("the first line is not ASCII, or does not end in time"));
    }
    Ok(match v1::Header::try_from(&header[..]).map_err(invalid)?.addresses {
        v1::Addresses::Tcp4(ends) => Some((ends.source_address, ends.source_port).into()),
        v1::Addresses::Tcp6(ends) => Some((ends.source_address, ends.source_port).into()),
        v1::Addresses::Unknown => None,
    })
}

async fn read_binary(stream: &mut (impl AsyncRead + Unpin), mut header: Vec<u8>) -> io::Result<Option<SocketAddr>> {
    header.resize(BINARY_PREFIX_BYTES, 0);
    stream.read_exact(&mut header[1..]).await?;
    let rest = usize::from(u16::from_be_bytes([header[14], header[15]]));
    if !header.starts_with(v2::PROTOCOL_PREFIX) || rest > BINARY_BYTES_MAX {
        return Err(invalid(format!("the signature is wrong, or the header exceeds {BINARY_BYTES_MAX} bytes")));
    }
    header.resize(BINARY_PREFIX_BYTES + rest, 0);
    stream.read_exact(&mut header[BINARY_PREFIX_BYTES..]).await?;
    let header = v2::Header::try_from(&header[..]).map_err(invalid)?;
    Ok(match (header.command, header.addresses) {
        (v2::Command::Proxy, v2::Addresses::IPv4(ends)) => Some((ends.source_address, ends.source_port).into()),
        (v2::Command::Proxy, v2::Addresses::IPv6(ends)) => Some((ends.source_address, ends.source_port).into()),
        _ => None,
    })
}

fn invalid(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("expected a PROXY protocol header: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

    #[tokio::test]
    async fn header_is_consumed_and_names_the_client() {
        let ipv4 = [SIGNATURE, &[0x21, 0x11, 0, 12, 10, 0, 0, 7, 10, 0, 0, 1, 0, 80, 0, 90]].concat();
        let local = [SIGNATURE, &[0x20, 0, 0, 0]].concat();
        for (header, expected) in [
            (&b"PROXY TCP4 10.0.0.7 10.0.0.1 80 90\r\n"[..], Some("10.0.0.7:80")),
            (b"PROXY TCP6 fd00::7 fd00::1 80 90\r\n", Some("[fd00::7]:80")),
            (b"PROXY UNKNOWN\r\n", None),
            (&ipv4, Some("10.0.0.7:80")),
            (&local, None),
        ] {
            let bytes = [header, b"rest"].concat();
            let mut stream = &bytes[..];
            assert_eq!(read_header(&mut stream).await.unwrap(), expected.map(|text| text.parse().unwrap()));
            assert_eq!(stream, b"rest");
        }
    }

    #[tokio::test]
    async fn other_protocols_are_rejected() {
        let large = [SIGNATURE, &[0x21, 0x11, 0xff, 0xff]].concat();
        for mut bytes in [&b"\0\0\0\x20"[..], b"PRI * HTTP/2.0\r\n", &[b'P'; 200], &large] {
            assert_eq!(read_header(&mut bytes).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }
}
