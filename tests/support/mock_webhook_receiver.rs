//! A mock webhook receiver that records every request and replies from a script.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use super::{now_us, wait_for, wait_for_count};

/// A request that the receiver recorded.
#[derive(Clone, Debug)]
pub struct Arrival {
    pub app: String,
    pub id: String,
    pub attempt: u32,
    pub fence: u64,
    /// The node that made the delivery.
    pub node: u64,
    /// The due time from the `Horolog-Due` header, in Unix milliseconds.
    pub due_ms: u64,
    /// The wall-clock time at which the request head was read.
    pub at_us: u64,
    pub at_ms: u64,
    pub at: Instant,
    pub method: String,
    pub path: String,
    /// Header names are lower case.
    pub headers: Arc<[(String, String)]>,
    pub body: Vec<u8>,
}

impl Arrival {
    pub fn header(&self, name: &str) -> &str {
        let found = self.headers.iter().find(|(n, _)| n == name);
        found.map_or("", |(_, value)| value.as_str())
    }

    pub fn number(&self, name: &str) -> u64 {
        let text = self.header(name);
        text.parse()
            .unwrap_or_else(|_| panic!("{name} is {text:?}"))
    }
}

/// A scripted reaction to a request.
#[derive(Clone, Debug)]
pub enum Reply {
    Status(u16),
    /// 403 for a request from this node, and 200 for the others.
    RefuseNode(u64),
    /// A status with one header.
    WithHeader(u16, &'static str, String),
    /// A status with a body.
    Body(u16, Vec<u8>),
    /// A status with a content type and a body.
    Typed(u16, &'static str, Vec<u8>),
    /// Writes these bytes and closes the connection.
    Raw(&'static str),
    /// Never responds; keeps the connection open until the client closes it.
    Hang,
    /// Responds with 200 once `Receiver::open` is called for the path.
    Gate,
    /// Responds with 200 and an endless body.
    Endless,
    /// Another reply, after a delay.
    After(Duration, Box<Reply>),
}

impl Reply {
    pub fn after(self, delay: Duration) -> Reply {
        Reply::After(delay, Box::new(self))
    }
}

/// Pass this as the task id to `Receiver::script` to set the reply for all tasks that have no
/// replies of their own.
pub const ANY_TASK: &str = "*";

/// A mock webhook receiver. Runs on its own threads until it is dropped.
pub struct Receiver {
    pub url: String,
    pub address: SocketAddr,
    shared: Arc<Shared>,
    _runtime: Runtime,
}

#[derive(Default)]
struct Shared {
    arrivals: Mutex<Vec<Arrival>>,
    /// Replies by task id, one per request. The last reply repeats.
    scripts: Mutex<HashMap<String, Vec<Reply>>>,
    routes: Mutex<HashMap<String, Route>>,
}

/// Chooses the reply from the number of a request and the request itself.
type Script = Box<dyn Fn(usize, &Arrival) -> Reply + Send>;

/// The receiver's state for one URL path.
#[derive(Default)]
struct Route {
    script: Option<Script>,
    requests: usize,
    gate: CancellationToken,
}

/// Returns the receiver that all tests in the process share.
pub fn receiver() -> &'static Receiver {
    static RECEIVER: OnceLock<Receiver> = OnceLock::new();
    RECEIVER.get_or_init(Receiver::start)
}

impl Receiver {
    pub fn start() -> Receiver {
        Receiver::at("127.0.0.1:0")
    }

    /// Starts a receiver that responds after 100 ms, so that a fault under load finds attempts in
    /// flight.
    pub fn slow() -> Receiver {
        let receiver = Receiver::start();
        receiver.script(
            ANY_TASK,
            vec![Reply::Status(200).after(Duration::from_millis(100))],
        );
        receiver
    }

    /// Starts a receiver on a fixed address.
    pub fn at(address: &str) -> Receiver {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let listener = runtime.block_on(TcpListener::bind(address)).unwrap();
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(Shared::default());
        runtime.spawn(accept(listener, shared.clone()));
        Receiver {
            url: format!("http://{address}/"),
            address,
            shared,
            _runtime: runtime,
        }
    }

    /// Sets the replies to a task's successive requests. With [`ANY_TASK`] as `id`, the first reply
    /// applies to every task that has no script.
    pub fn script(&self, id: &str, replies: Vec<Reply>) {
        self.shared
            .scripts
            .lock()
            .unwrap()
            .insert(id.into(), replies);
    }

    /// Sets the replies for a path as a function of the request number, from 0, and returns the
    /// path's URL. Overrides replies set per task.
    pub fn on(&self, path: &str, script: impl Fn(usize) -> Reply + Send + 'static) -> String {
        self.route(path, Box::new(move |number, _| script(number)))
    }

    /// Like [`Receiver::on`], but the reply is a function of the request.
    pub fn on_request(
        &self,
        path: &str,
        script: impl Fn(&Arrival) -> Reply + Send + 'static,
    ) -> String {
        self.route(path, Box::new(move |_, arrival| script(arrival)))
    }

    fn route(&self, path: &str, script: Script) -> String {
        let mut routes = self.shared.routes.lock().unwrap();
        routes.entry(path.into()).or_default().script = Some(script);
        self.url(path)
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Releases all current and future [`Reply::Gate`] requests to a path.
    pub fn open(&self, path: &str) {
        let mut routes = self.shared.routes.lock().unwrap();
        routes.entry(path.into()).or_default().gate.cancel();
    }

    /// Returns the requests to a path so far.
    pub fn seen(&self, path: &str) -> Vec<Arrival> {
        let arrivals = self.shared.arrivals.lock().unwrap();
        arrivals
            .iter()
            .filter(|a| a.path == path)
            .cloned()
            .collect()
    }

    /// Waits for at least `count` requests to a path.
    #[track_caller]
    pub fn wait(&self, path: &str, count: usize) -> Vec<Arrival> {
        wait_for(&format!("{count} requests to {path}"), || {
            Some(self.seen(path)).filter(|seen| seen.len() >= count)
        })
    }

    /// Returns all requests so far, in order of arrival.
    pub fn arrivals(&self) -> Vec<Arrival> {
        self.shared.arrivals.lock().unwrap().clone()
    }

    pub fn count(&self) -> usize {
        self.shared.arrivals.lock().unwrap().len()
    }

    /// Returns the number of deliveries per task id.
    pub fn delivery_counts(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for arrival in self.shared.arrivals.lock().unwrap().iter() {
            *counts.entry(arrival.id.clone()).or_default() += 1;
        }
        counts
    }

    /// Waits until `count` distinct tasks have been delivered.
    #[track_caller]
    pub fn wait_tasks(&self, count: usize) {
        wait_for_count("deliveries", count as u64, || self.count() as u64);
        wait_for_count("delivered tasks", count as u64, || {
            self.delivery_counts().len() as u64
        });
    }

    /// Returns the longest interval without a delivery between `from_ms` and `to_ms`.
    pub fn longest_gap_ms(&self, from_ms: u64, to_ms: u64) -> u64 {
        let mut at: Vec<u64> = self.arrivals().iter().map(|a| a.at_us / 1_000).collect();
        at.retain(|at| (from_ms..=to_ms).contains(at));
        at.extend([from_ms, to_ms]);
        at.sort_unstable();
        at.windows(2).map(|two| two[1] - two[0]).max().unwrap_or(0)
    }

    /// Returns the median, 99th percentile and maximum lateness of first attempts, in milliseconds.
    pub fn lateness_ms(&self) -> [u64; 3] {
        let first = self.arrivals().into_iter().filter(|a| a.attempt == 1);
        let late = |a: Arrival| (a.at_us / 1_000).saturating_sub(a.due_ms);
        let mut late: Vec<u64> = first.map(late).collect();
        late.sort_unstable();
        let at = |percent: usize| late.get((late.len().max(1) - 1) * percent / 100);
        [50, 99, 100].map(|percent| at(percent).copied().unwrap_or(0))
    }

    /// Asserts that no delivery was early and that no task's fencing token decreased.
    #[track_caller]
    pub fn assert_timely_and_ordered(&self) {
        self.assert_never_early();
        let stale = self.stale();
        assert!(
            stale.is_empty(),
            "I-14, fencing tokens decreased: {stale:?}"
        );
    }

    #[track_caller]
    pub fn assert_never_early(&self) {
        for arrival in self.arrivals() {
            assert!(
                arrival.at_us >= arrival.due_ms * 1_000,
                "I-7, early: {arrival:?}"
            );
        }
    }

    /// Asserts that a node whose process was frozen at `frozen_ms` did not, on resuming, start an
    /// attempt that had been replaced by a newer one. An attempt that was already being sent may
    /// still arrive after its replacement; the fencing token lets the receiver detect that.
    #[track_caller]
    pub fn assert_fenced(&self, node: u64, frozen_ms: u64) {
        for arrival in self.stale().iter().filter(|arrival| arrival.node == node) {
            assert!(
                arrival.due_ms <= frozen_ms,
                "I-15: started without a lease: {arrival:?}"
            );
        }
    }

    /// Returns the deliveries that arrived after one with a higher fencing token. A receiver that
    /// checks tokens would reject them.
    pub fn stale(&self) -> Vec<Arrival> {
        let mut highest: BTreeMap<String, u64> = BTreeMap::new();
        let mut stale = self.arrivals();
        stale.retain(|arrival| {
            let highest = highest.entry(arrival.id.clone()).or_default();
            let is_stale = arrival.fence < *highest;
            *highest = arrival.fence.max(*highest);
            is_stale
        });
        stale
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    loop {
        let (stream, _) = listener.accept().await.expect("cannot accept");
        // Otherwise Nagle's algorithm can delay a response until an earlier packet is acknowledged.
        let _ = stream.set_nodelay(true);
        tokio::spawn(serve(BufReader::new(stream), shared.clone()));
    }
}

/// Serves one connection until either side closes it.
async fn serve(mut stream: BufReader<TcpStream>, shared: Arc<Shared>) -> Option<()> {
    loop {
        let request = read_request(&mut stream).await?;
        let sender = request.node;
        let (mut reply, gate) = shared.record(request);
        let response = loop {
            match reply {
                Reply::After(delay, next) => {
                    tokio::time::sleep(delay).await;
                    reply = *next;
                }
                Reply::RefuseNode(node) => {
                    reply = Reply::Status(if node == sender { 403 } else { 200 })
                }
                Reply::Gate => {
                    gate.cancelled().await;
                    reply = Reply::Status(200);
                }
                Reply::Status(status) => break encode(status, "", b""),
                Reply::WithHeader(status, name, value) => {
                    break encode(status, &format!("{name}: {value}\r\n"), b"");
                }
                Reply::Body(status, body) => break encode(status, "", &body),
                Reply::Typed(status, media, body) => {
                    break encode(status, &format!("content-type: {media}\r\n"), &body);
                }
                Reply::Raw(text) => return stream.write_all(text.as_bytes()).await.ok(),
                Reply::Hang => return stream.read_u8().await.ok().map(drop),
                Reply::Endless => {
                    let head = b"HTTP/1.1 200 OK\r\ncontent-length: 1000000000\r\n\r\n";
                    stream.write_all(head).await.ok()?;
                    loop {
                        stream.write_all(&[b'x'; 16 << 10]).await.ok()?;
                    }
                }
            }
        };
        stream.write_all(&response).await.ok()?;
    }
}

impl Shared {
    /// Records a request. Returns its reply, and the token that releases the path's [`Reply::Gate`]
    /// replies.
    fn record(&self, arrival: Arrival) -> (Reply, CancellationToken) {
        let mut arrivals = self.arrivals.lock().unwrap();
        let scripts = self.scripts.lock().unwrap();
        let mut routes = self.routes.lock().unwrap();
        let route = routes.entry(arrival.path.clone()).or_default();
        let reply = match (&route.script, scripts.get(&arrival.id)) {
            (Some(script), _) => Some(script(route.requests, &arrival)),
            (None, Some(replies)) => {
                let earlier = arrivals.iter().filter(|a| a.id == arrival.id).count();
                replies.get(earlier).or(replies.last()).cloned()
            }
            (None, None) => scripts.get(ANY_TASK).and_then(|all| all.first().cloned()),
        };
        route.requests += 1;
        arrivals.push(arrival);
        (reply.unwrap_or(Reply::Status(200)), route.gate.clone())
    }
}

fn encode(status: u16, headers: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head = format!("HTTP/1.1 {status} X\r\n{headers}content-length: {length}\r\n\r\n");
    [head.as_bytes(), body].concat()
}

async fn read_request(stream: &mut BufReader<TcpStream>) -> Option<Arrival> {
    let mut lines = (&mut *stream).lines();
    let first = lines.next_line().await.ok()??;
    let mut words = first.split(' ');
    let mut headers = Vec::new();
    while let Some((name, value)) = lines.next_line().await.ok()??.split_once(':') {
        headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    let at_us = now_us();
    let at = Instant::now();
    let header = |name: &str| {
        let found = headers.iter().find(|(known, _)| known == name);
        found.map_or("", |(_, value)| value.as_str())
    };
    let mut body = vec![0; header("content-length").parse().unwrap_or(0)];
    stream.read_exact(&mut body).await.ok()?;
    let due: jiff::Timestamp = header("horolog-due").parse().unwrap_or_default();
    Some(Arrival {
        app: header("horolog-app").into(),
        id: header("horolog-task").into(),
        attempt: header("horolog-attempt").parse().unwrap_or(0),
        fence: header("horolog-fence").parse().unwrap_or(0),
        node: header("horolog-node").parse().unwrap_or(0),
        due_ms: due.as_millisecond() as u64,
        at_us,
        at_ms: at_us / 1_000,
        at,
        method: words.next()?.into(),
        path: words.next()?.into(),
        headers: headers.into(),
        body,
    })
}
