//! A TCP server on a thread of its own, so that the load generator cannot delay it.

use anyhow::{Context as _, Result};
use std::io;
use std::thread::JoinHandle;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// A running server. Stops when dropped.
pub struct ServerThread {
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl ServerThread {
    /// Runs each listener's handler on each of its connections.
    ///
    /// Connection errors are ignored. Benchmarks kill nodes, and notice missing tasks themselves.
    pub fn start<Handler, Connection>(
        name: &str,
        listeners: impl IntoIterator<Item = (std::net::TcpListener, Handler)>,
    ) -> Result<ServerThread>
    where
        Handler: Fn(TcpStream) -> Connection + Send + 'static,
        Connection: Future<Output = io::Result<()>> + Send + 'static,
    {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        for (listener, handler) in listeners {
            let _context = runtime.enter();
            listener.set_nonblocking(true)?;
            runtime.spawn(accept(TcpListener::from_std(listener)?, handler));
        }
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        let thread = std::thread::Builder::new()
            .name(name.into())
            .spawn(move || runtime.block_on(stopped))
            .with_context(|| format!("cannot start the thread {name}"))?;
        let thread = Some(thread);
        Ok(ServerThread { stop, thread })
    }
}

impl Drop for ServerThread {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            // A panic in the thread has already failed the benchmark.
            let _ = thread.join();
        }
    }
}

async fn accept<Connection>(listener: TcpListener, handler: impl Fn(TcpStream) -> Connection)
where
    Connection: Future<Output = io::Result<()>> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => {
                if let Ok((stream, _)) = accepted {
                    connections.spawn(handler(stream));
                }
            }
        }
    }
}
