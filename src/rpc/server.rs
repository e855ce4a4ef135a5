//! The RPC server: accepts peer connections, authenticates them and dispatches their requests.

use bytes::Bytes;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, BufReader, BufWriter};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::unconstrained;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::frame::{BODY_BYTES_MAX, FAILED, Frame, FrameMac};
use super::handshake::{self, FrameMacs, Hello, NodeIdentity};
use super::limiter::{HANDSHAKE_TIMEOUT, PeerConnectionLimiter, PeerConnectionPermit};
use super::rejection::{PeerRejection, RejectionLog};
use super::secret::ClusterSecret;
use super::tls::explain_tls_error;
use super::{Connecting, InboundConnection, Listener, PeerConnection};

/// Maximum number of concurrent requests per connection.
const MAX_CONCURRENT_REQUESTS: usize = 512;
/// Delay after a failed accept, which usually means that the process is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The future that produces the response to a peer's request. If it fails, the error is sent back
/// as the response, so that the peer does not wait for its timeout.
pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = Result<Bytes, BoxError>> + Send>>;

/// An error of the handler. Only its message reaches the peer.
type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Handles requests from authenticated peers.
pub(crate) trait RpcHandler: Send + Sync + 'static {
    /// Returns this node's current identity.
    fn me(&self) -> NodeIdentity;
    /// Decides whether to accept a peer that has proved that it knows the cluster secret.
    fn admit(&self, hello: &Hello) -> Result<(), PeerRejection>;
    /// Handles one request. Requests run concurrently, but an `APPEND` is polled once before the
    /// connection's next request is read, so its work up to the first wait happens in order.
    fn handle(self: Arc<Self>, hello: Arc<Hello>, kind: u8, body: Bytes) -> ResponseFuture;
}

/// Serves peer connections until shutdown.
pub(crate) async fn serve(
    mut listener: Box<dyn Listener>,
    handler: Arc<impl RpcHandler>,
    secret: ClusterSecret,
    stop: CancellationToken,
) {
    let rejections = Arc::new(RejectionLog::default());
    let limiter = PeerConnectionLimiter::default();
    let tracker = TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(InboundConnection { connection, from }) => {
                let handler = handler.clone();
                let secret = secret.clone();
                let stop = stop.clone();
                let rejections = rejections.clone();
                let permit = limiter.admit(&from);
                let close = permit.close.clone();
                tracker.spawn(async move {
                    tokio::select! {
                        () = stop.cancelled() => {}
                        () = close.cancelled() => {}
                        ended = serve_connection(connection, handler, secret, permit) => match ended {
                            // This node rejected the peer's connection. Log a warning here too,
                            // because the operator may not be reading the peer's log.
                            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {
                                rejections.warn(&from, &format!("rejected a peer at {from}: {e}"));
                            }
                            Err(e) => tracing::debug!("peer connection ended: {e}"),
                            Ok(()) => {}
                        }
                    }
                });
            }
            Err(e) => {
                rejections.warn("", &format!("cannot accept a peer: {e}"));
                #[allow(clippy::disallowed_methods)] // Gives other connections time to close.
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
    tracker.close();
    tracker.wait().await;
}

async fn serve_connection(
    connecting: Connecting,
    handler: Arc<impl RpcHandler>,
    secret: ClusterSecret,
    mut permit: PeerConnectionPermit,
) -> io::Result<()> {
    let authenticate = async {
        let PeerConnection {
            mut stream,
            certificate_node,
        } = connecting.await.map_err(explain_tls_error)?;
        let me = handler.me();
        let admit = |hello: &Hello| handler.admit(hello);
        let result = handshake::accept(&mut *stream, me, certificate_node, &secret, admit).await;
        result
            .map_err(explain_tls_error)
            .map(|(hello, macs)| (Arc::new(hello), macs, stream))
    };
    let (hello, macs, stream) = match tokio::time::timeout(HANDSHAKE_TIMEOUT, authenticate).await {
        Ok(result) => result?,
        Err(_) => return Err(io::Error::other("the handshake timed out")),
    };
    permit.authenticate(&hello);
    let FrameMacs {
        outbound,
        mut inbound,
    } = macs;
    let (read, write) = tokio::io::split(stream);
    let (responses, inbox) = mpsc::channel(MAX_CONCURRENT_REQUESTS);
    let sender = send(BufWriter::new(write), outbound, inbox);
    let receiver = async {
        let mut read = BufReader::with_capacity(64 << 10, read);
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_REQUESTS));
        loop {
            let frame = Frame::read(&mut read, &mut inbound, BODY_BYTES_MAX).await?;
            let Ok(permit) = permits.clone().acquire_owned().await else {
                return Ok(());
            };
            // `QUERY` requests do not count against the connection's limit on concurrent requests.
            // They may be workers' long polls, which have their own limit and would otherwise use
            // up the permits and block the requests that extend workers' leases.
            let permit = (frame.kind != super::kind::QUERY).then_some(permit);
            let mut response = handler
                .clone()
                .handle(hello.clone(), frame.kind, frame.body);
            // Without `unconstrained`, tokio could make the handler yield before it has passed the
            // append on.
            if frame.kind == super::kind::APPEND
                && let Poll::Ready(result) = futures::poll!(unconstrained(&mut response))
            {
                response = Box::pin(std::future::ready(result));
            }
            let responses = responses.clone();
            tokio::spawn(async move {
                let (kind, body) = match response.await {
                    Ok(body) => (frame.kind, body),
                    Err(error) => (FAILED, error.to_string().into()),
                };
                let id = frame.id;
                // Ignore a send error: the connection may have closed while the request was being
                // handled.
                let _ = responses.send(Frame { id, kind, body }).await;
                drop(permit);
            });
        }
    };
    tokio::select! {
        ended = sender => ended,
        ended = receiver => ended,
    }
}

async fn send(
    mut write: impl tokio::io::AsyncWrite + Unpin,
    mut mac: FrameMac,
    mut inbox: mpsc::Receiver<Frame>,
) -> io::Result<()> {
    while let Some(frame) = inbox.recv().await {
        frame.write(&mut write, &mut mac).await?;
        while let Ok(frame) = inbox.try_recv() {
            frame.write(&mut write, &mut mac).await?;
        }
        write.flush().await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::PeerListener;
    use super::*;
    use crate::rpc::kind::APPEND;
    use crate::rpc::{CallError, ConnectionClass, PeerClient, Tcp};
    use tokio::task::JoinHandle;

    const ME: NodeIdentity = NodeIdentity {
        cluster: 0,
        node: 1,
        incarnation: 1,
    };

    struct FailingHandler;

    impl RpcHandler for FailingHandler {
        fn me(&self) -> NodeIdentity {
            ME
        }
        fn admit(&self, _: &Hello) -> Result<(), PeerRejection> {
            Ok(())
        }
        fn handle(self: Arc<Self>, _: Arc<Hello>, _: u8, _: Bytes) -> ResponseFuture {
            Box::pin(async { Err("not yet".into()) })
        }
    }

    /// Passes each request's body to a channel, as the real handler passes appends to Raft, and
    /// responds only when all requests have arrived.
    struct ForwardingHandler(mpsc::Sender<Bytes>, tokio::sync::Barrier);

    impl RpcHandler for ForwardingHandler {
        fn me(&self) -> NodeIdentity {
            ME
        }
        fn admit(&self, _: &Hello) -> Result<(), PeerRejection> {
            Ok(())
        }
        fn handle(self: Arc<Self>, _: Arc<Hello>, _: u8, body: Bytes) -> ResponseFuture {
            Box::pin(async move {
                self.0.send(body.clone()).await.unwrap();
                self.1.wait().await;
                Ok(body)
            })
        }
    }

    async fn start(handler: impl RpcHandler) -> (String, CancellationToken, JoinHandle<()>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let stop = CancellationToken::new();
        let server = serve(
            Box::new(PeerListener {
                listener,
                acceptor: Arc::new(Tcp),
            }),
            Arc::new(handler),
            ClusterSecret::default(),
            stop.clone(),
        );
        (address, stop, tokio::spawn(server))
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn appends_start_in_order_and_run_concurrently() {
        const COUNT: usize = 400;
        let (forward, mut forwarded) = mpsc::channel(COUNT);
        let handler = ForwardingHandler(forward, tokio::sync::Barrier::new(COUNT));
        let (address, stop, server) = start(handler).await;
        let peers = PeerClient::new(ME, ClusterSecret::default(), Arc::new(Tcp));
        let class = ConnectionClass::Append;
        let long = Duration::from_secs(60);
        let mut calls = Vec::new();
        for n in 0..COUNT {
            let sent = peers.send((1, &address), class, APPEND, n.to_string().into(), long);
            calls.push(sent.await.unwrap());
        }
        for (n, call) in calls.into_iter().enumerate() {
            assert_eq!(call.response(long).await.unwrap(), n.to_string());
            assert_eq!(forwarded.recv().await.unwrap(), n.to_string());
        }
        stop.cancel();
        server.await.unwrap();
    }

    #[tokio::test]
    async fn handler_error_is_returned_immediately() {
        let (address, stop, server) = start(FailingHandler).await;
        let peers = PeerClient::new(ME, ClusterSecret::default(), Arc::new(Tcp));
        let long = Duration::from_secs(60);
        let response = peers
            .call(
                (1, &address),
                ConnectionClass::Urgent,
                1,
                Bytes::new(),
                long,
            )
            .await;
        assert!(
            matches!(&response, Err(CallError::Failed { reason, .. }) if reason == "not yet"),
            "{response:?}"
        );
        stop.cancel();
        server.await.unwrap();
    }
}
