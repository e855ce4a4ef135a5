//! A TCP relay that delays the traffic between nodes, to simulate a network on loopback.
//!
//! Each direction of a connection is a delay line: data is read as soon as it arrives and written
//! a fixed time later. The relay thus adds latency, but does not serialise pipelined requests.

use anyhow::Result;
use bytes::{Bytes, BytesMut};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::load::timer::Pacer;
use super::server_thread::ServerThread;

/// Maximum size of one read.
const CHUNK_BYTES: usize = 256 << 10;
/// Maximum number of reads in flight in one direction. Beyond that, the sender gets backpressure.
const CHUNKS_IN_FLIGHT_MAX: usize = 1_024;

/// Forwards the connections of each listener to its address, with `delay` in each direction.
pub fn start(
    routes: Vec<(std::net::TcpListener, SocketAddr)>,
    delay: Duration,
) -> Result<ServerThread> {
    let handler = |to| move |client| relay(client, to, delay);
    let listeners = routes.into_iter().map(|(from, to)| (from, handler(to)));
    ServerThread::start("bench-relay", listeners)
}

async fn relay(client: TcpStream, to: SocketAddr, delay: Duration) -> io::Result<()> {
    let server = TcpStream::connect(to).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::try_join!(
        delay_line(from_client, to_server, delay),
        delay_line(from_server, to_client, delay)
    )
    .map(drop)
}

async fn delay_line(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel::<(Instant, Bytes)>(CHUNKS_IN_FLIGHT_MAX);
    let read = async move {
        let mut buffer = BytesMut::new();
        loop {
            if buffer.capacity() == 0 {
                buffer.reserve(CHUNK_BYTES);
            }
            if from.read_buf(&mut buffer).await? == 0 {
                return Ok(());
            }
            let chunk = (Instant::now() + delay, buffer.split().freeze());
            sender.send(chunk).await.map_err(io::Error::other)?;
        }
    };
    let write = async move {
        let pacer = Pacer::new()?;
        while let Some((at, chunk)) = in_flight.recv().await {
            pacer.until(at).await?;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn delays_both_directions_and_preserves_the_stream() {
        const DELAY: Duration = Duration::from_millis(20);
        let echo = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let front = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = front.local_addr().unwrap();
        let routes = vec![(front, echo.local_addr().unwrap())];
        let _relay = start(routes, DELAY).unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let (mut server, _) = echo.accept().await.unwrap();
        let sent: Vec<u8> = (0..4 * CHUNK_BYTES).map(|n| (n % 251) as u8).collect();

        let begin = Instant::now();
        let (mut replies, mut requests) = client.split();
        let first_byte = &mut [0];
        let mut received = Vec::new();
        let send = async {
            requests.write_all(&sent).await?;
            requests.shutdown().await
        };
        let reply = async {
            let (mut input, mut output) = server.split();
            tokio::io::copy(&mut input, &mut output).await?;
            output.shutdown().await
        };
        let receive = async {
            replies.read_exact(first_byte).await?;
            assert!(begin.elapsed() >= 2 * DELAY);
            received.push(first_byte[0]);
            replies.read_to_end(&mut received).await
        };
        tokio::try_join!(send, reply, receive).unwrap();
        assert!(received == sent);
    }
}
