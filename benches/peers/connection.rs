//! A buffered TCP connection for the minimal benchmark clients.

use anyhow::{Result, ensure};
use bytes::BytesMut;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const BUFFER: usize = 16 << 10;

pub struct BufferedConnection {
    stream: TcpStream,
    /// Bytes waiting to be sent.
    pub out: Vec<u8>,
    /// Bytes received but not yet parsed.
    pub input: BytesMut,
}

impl BufferedConnection {
    pub async fn connect(port: u16) -> Result<BufferedConnection> {
        let stream = TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], port))).await?;
        stream.set_nodelay(true)?;
        Ok(BufferedConnection {
            stream,
            out: Vec::with_capacity(BUFFER),
            input: BytesMut::with_capacity(BUFFER),
        })
    }

    /// Sends and clears `out`.
    pub async fn send(&mut self) -> Result<()> {
        self.stream.write_all(&self.out).await?;
        self.out.clear();
        Ok(())
    }

    /// Waits for more data and appends it to `input`.
    pub async fn read_more(&mut self) -> Result<()> {
        let read = self.stream.read_buf(&mut self.input).await?;
        ensure!(read > 0, "the server closed the connection");
        Ok(())
    }
}
