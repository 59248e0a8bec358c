//! Each fault of a link has the effect that its users rely on. Host 0 connects to host 1.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use duolog_net::{CONNECT_TIMEOUT, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::{Executor, links, scenario};

const WAIT: Duration = Duration::from_secs(1);

async fn connect() -> (Socket, Socket) {
    let listener = links().network(1).listen(([0, 0, 0, 0], 80).into()).await.unwrap();
    (links().network(0).connect("n1", 80).await.unwrap(), listener.accept().await.unwrap().0)
}

#[scenario]
async fn data_arrives_in_order_after_its_latency_and_outlives_its_sender() {
    let (sender, (mut near, mut far), start) = (Executor::start(0), connect().await, Instant::now());
    for (latency_ms, text) in [(40, b"a"), (10, b"b")] {
        links().set_latency_between(0, 1, Some(Duration::from_millis(latency_ms)));
        near.write_all(text).await.unwrap();
    }
    drop(sender);
    let mut received = String::new();
    far.read_to_string(&mut received).await.unwrap();
    assert_eq!((received.as_str(), start.elapsed()), ("ab", Duration::from_millis(40)));
    assert_eq!(far.write_u8(1).await.unwrap_err().kind(), ErrorKind::BrokenPipe);
}

#[scenario]
async fn reader_that_stops_blocks_the_writer() {
    links().set_window_bytes(2);
    let (mut near, mut far) = connect().await;
    let mut writer = tokio::spawn(async move { near.write_all(b"abc").await.unwrap() });
    assert!(timeout(WAIT, &mut writer).await.is_err());
    far.read_u8().await.unwrap();
    writer.await.unwrap();
}

#[scenario]
async fn held_data_arrives_late_and_dropped_data_silences_the_connection() {
    let (mut near, mut far) = connect().await;
    links().hold(0, 1);
    near.write_u8(1).await.unwrap();
    assert!(timeout(WAIT, far.read_u8()).await.is_err());
    links().release(0, 1);
    assert_eq!(far.read_u8().await.unwrap(), 1);
    for is_dropping in [true, false] {
        links().set_dropping(0, 1, is_dropping);
        near.write_u8(2).await.unwrap();
    }
    drop(near);
    assert!(timeout(WAIT, far.read_u8()).await.is_err());
}

#[scenario]
async fn cut_resets_only_the_connections_of_its_direction() {
    let (mut near, mut far) = connect().await;
    links().cut(1, 0);
    near.write_u8(1).await.unwrap();
    links().cut(0, 1);
    assert_eq!(far.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert_eq!(near.write_u8(1).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert!(links().network(0).connect("n1", 80).await.is_err());
    assert_eq!(links().refused_count(0, 1), 1);
}

#[scenario]
async fn killed_process_closes_its_connections_and_its_host_refuses_new_ones() {
    let (process, (mut near, _far)) = (Executor::start(1), connect().await);
    let _listener = links().network(1).listen(([0, 0, 0, 0], 80).into()).await.unwrap();
    drop(process);
    assert_eq!(near.read_u8().await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    let error = links().network(0).connect("n1", 80).await.err();
    assert_eq!(error.map(|error| error.kind()), Some(ErrorKind::ConnectionRefused));
}

#[scenario]
async fn host_without_power_is_silent_until_it_boots() {
    let (process, (mut near, far)) = (Executor::start(1), connect().await);
    links().power_off(1);
    drop((process, far));
    near.write_u8(1).await.unwrap();
    assert!(timeout(WAIT, near.read_u8()).await.is_err());
    let network = links().network(0);
    let mut attempt = tokio::spawn(async move { network.connect("n1", 80).await.err().map(|error| error.kind()) });
    assert!(timeout(CONNECT_TIMEOUT / 2, &mut attempt).await.is_err());
    links().power_on(1);
    assert_eq!(near.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert_eq!(attempt.await.unwrap(), Some(ErrorKind::ConnectionRefused));
}
