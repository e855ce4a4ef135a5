//! Starts real Kafka, Redis, SQL and S3 servers for a test, each with its own directory and ports.

use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use tempfile::TempDir;

use super::child_process::{Process, SpawnGuarded};
use super::ports::free_port;
use super::{has_program, repository, skip, wait_for};

/// A server process, which is stopped on drop.
pub struct Server {
    pub port: u16,
    dir: TempDir,
    start: Box<dyn Fn(&Path) -> Command + Send + Sync>,
    child: Option<Process>,
    /// The signal that stops the server on drop.
    stop_signal: Signal,
}

impl Server {
    /// Starts a server and waits until its port accepts connections.
    pub fn new(
        port: u16,
        dir: TempDir,
        start: impl Fn(&Path) -> Command + Send + Sync + 'static,
    ) -> Server {
        let mut server = Server {
            port,
            dir,
            start: Box::new(start),
            child: None,
            stop_signal: Signal::KILL,
        };
        server.start();
        server
    }

    /// Starts or restarts the server with its existing data.
    pub fn start(&mut self) {
        let log = self.dir.path().join("log");
        let log = File::options().create(true).append(true).open(log).unwrap();
        wait_for("the server to listen", || {
            // PostgreSQL exits while processes of the killed server remain, so respawn until it
            // stays up.
            let child = self.child.as_mut().map(|child| child.try_wait().unwrap());
            if !matches!(child, Some(None)) {
                let child = (self.start)(self.dir.path())
                    .stdin(Stdio::null())
                    .stdout(log.try_clone().unwrap())
                    .stderr(log.try_clone().unwrap())
                    .spawn_guarded();
                self.child = Some(child.unwrap());
            }
            TcpStream::connect(("127.0.0.1", self.port)).ok()
        });
    }

    /// Sends SIGSTOP. Connections are still accepted, but get no response.
    pub fn freeze(&self) {
        let child = self.child.as_ref().expect("the server is not running");
        let pid = Pid::from_child(child);
        kill_process(pid, Signal::STOP).unwrap();
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.stop_with(Signal::KILL);
    }

    fn stop_with(&mut self, signal: Signal) {
        let Some(mut child) = self.child.take() else {
            return;
        };
        if child.try_wait().unwrap().is_none() {
            let pid = Pid::from_child(&child);
            kill_process(pid, signal).unwrap();
            // A stopped process handles the signal only after SIGCONT.
            kill_process(pid, Signal::CONT).unwrap();
            child.wait().unwrap();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop_with(self.stop_signal);
        if std::thread::panicking() {
            let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(10)..];
            eprintln!("--- end of the server's log:\n{}", last.join("\n"));
        }
    }
}

/// Starts a single Kafka broker without ZooKeeper. Returns `None` if Kafka is not installed.
pub fn kafka() -> Option<Server> {
    let libs = repository().join("target/kafka");
    if !libs.join("kafka_2.13-4.4.0.jar").exists() {
        skip("Kafka in target/kafka", ".ci/install");
        return None;
    }
    let dir = TempDir::with_prefix("horolog-kafka-").unwrap();
    let port = free_port();
    let controller = free_port();
    let data = dir.path().join("data");
    let properties = format!(
        "process.roles=broker,controller\nnode.id=1\n\
         controller.quorum.voters=1@127.0.0.1:{controller}\n\
         listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
         advertised.listeners=PLAINTEXT://127.0.0.1:{port}\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         log.dirs={}\noffsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
         auto.create.topics.enable=false\ntransaction.state.log.num.partitions=1\n\
         group.initial.rebalance.delay.ms=0\nnum.partitions=3\noffsets.topic.num.partitions=1\n",
        data.display()
    );
    fs::write(dir.path().join("server.properties"), properties).unwrap();
    let java = move |dir: &Path, class: &str, args: &[&str]| {
        let mut command = Command::new("java");
        command
            // A short-lived broker gains nothing from the optimizing compiler.
            .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"])
            .args(["-Xmx512m", "-cp", &format!("{}/*", libs.display()), class])
            .args(args)
            .arg(dir.join("server.properties"));
        command
    };
    let args = ["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c"];
    let formatted = java(dir.path(), "kafka.tools.StorageTool", &args).output();
    let formatted = formatted.unwrap();
    assert!(formatted.status.success(), "{formatted:?}");
    let start = move |dir: &Path| java(dir, "kafka.Kafka", &[]);
    Some(Server::new(port, dir, start))
}

/// Starts a Redis server. Returns `None` if Redis is not installed.
pub fn redis() -> Option<Server> {
    if !has_program("redis-server") {
        return None;
    }
    Some(start_redis(Vec::new()))
}

/// Starts a Redis server with extra arguments.
pub fn start_redis(extra_args: Vec<String>) -> Server {
    let port = free_port();
    let dir = TempDir::with_prefix("horolog-redis-").unwrap();
    Server::new(port, dir, move |dir| {
        let mut command = Command::new("redis-server");
        command
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1"])
            .args(["--appendonly", "yes", "--appendfsync", "always", "--dir"])
            .arg(dir)
            .args(&extra_args);
        command
    })
}

/// Starts a Sentinel that watches `master` under the name `main`.
pub fn redis_sentinel(master: &Server, quorum: usize) -> Server {
    let port = free_port();
    let dir = TempDir::with_prefix("horolog-sentinel-").unwrap();
    let settings = format!(
        "port {port}\nbind 127.0.0.1\nsentinel monitor main 127.0.0.1 {} {quorum}\nsentinel down-after-milliseconds main 1000\nsentinel failover-timeout main 3000\n",
        master.port
    );
    fs::write(dir.path().join("sentinel.conf"), settings).unwrap();
    Server::new(port, dir, |dir| {
        let mut command = Command::new("redis-server");
        command.arg(dir.join("sentinel.conf")).arg("--sentinel");
        command
    })
}

/// Starts a three-node Redis Cluster. Returns `None` if Redis is not installed.
pub fn redis_cluster() -> Option<Vec<Server>> {
    drop(redis()?);
    let servers: Vec<Server> = (0..3)
        .map(|_| {
            let bus_port = free_port().to_string();
            let args = ["--cluster-enabled", "yes", "--cluster-port", &bus_port];
            start_redis(args.map(str::to_owned).to_vec())
        })
        .collect();
    let addresses = servers.iter().map(|s| format!("127.0.0.1:{}", s.port));
    let output = Command::new("redis-cli")
        .args(["--cluster", "create", "--cluster-yes"])
        .args(addresses)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    Some(servers)
}

/// Builds a command that runs as `user` if the test runs as root, because databases refuse to run
/// as root.
fn as_user(user: &str, program: &Path) -> Command {
    if !rustix::process::getuid().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command
        .args(["--reuid", user, "--regid", user, "--clear-groups"])
        .arg(program);
    command
}

/// Makes `user` the owner of `dir` if the test runs as root.
fn chown(dir: &Path, user: &str) {
    if rustix::process::getuid().is_root() {
        let status = Command::new("chown").arg(user).arg(dir).status();
        assert!(status.unwrap().success());
    }
}

/// Starts PostgreSQL. Returns `None` if it is not installed.
pub fn postgres() -> Option<Server> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let bin = versions
        .filter_map(|entry| Some(entry.ok()?.path().join("bin")))
        .max();
    let Some(bin) = bin else {
        skip("PostgreSQL", "apt-get install postgresql");
        return None;
    };
    let dir = TempDir::with_prefix("horolog-postgres-").unwrap();
    chown(dir.path(), "postgres");
    let data = dir.path().join("data");
    let output = as_user("postgres", &bin.join("initdb"))
        .args([
            "--no-sync",
            "-A",
            "trust",
            "-U",
            "postgres",
            "-E",
            "UTF8",
            "-D",
        ])
        .arg(&data)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let port = free_port();
    let mut server = Server::new(port, dir, move |_| {
        let mut command = as_user("postgres", &bin.join("postgres"));
        command
            .args(["-p", &port.to_string(), "-h", "127.0.0.1", "-k", "", "-D"])
            .arg(&data);
        command
    });
    // Stop PostgreSQL with SIGQUIT, because SIGKILL would leak its shared memory.
    server.stop_signal = Signal::QUIT;
    Some(server)
}

/// Starts PgBouncer in transaction mode before `postgres`. Returns `None` if it is not installed.
pub fn pgbouncer(postgres: &Server) -> Option<Server> {
    let program = Path::new("/usr/sbin/pgbouncer");
    if !program.exists() {
        skip("PgBouncer", "apt-get install pgbouncer");
        return None;
    }
    let dir = TempDir::with_prefix("horolog-pgbouncer-").unwrap();
    chown(dir.path(), "postgres");
    let port = free_port();
    // The reset after each transaction stands in for the other clients of a busy pool.
    let settings = format!(
        "[databases]\npostgres = host=127.0.0.1 port={} user=postgres\n\
         [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
         auth_type = any\npool_mode = transaction\nserver_reset_query_always = 1\n",
        postgres.port
    );
    fs::write(dir.path().join("pgbouncer.ini"), settings).unwrap();
    Some(Server::new(port, dir, |dir| {
        let mut command = as_user("postgres", program);
        command.arg(dir.join("pgbouncer.ini"));
        command
    }))
}

/// Starts MariaDB. Returns `None` if it is not installed.
pub fn mariadb() -> Option<Server> {
    if !Path::new("/usr/sbin/mariadbd").exists() {
        skip("MariaDB", "apt-get install mariadb-server");
        return None;
    }
    let dir = TempDir::with_prefix("horolog-mariadb-").unwrap();
    chown(dir.path(), "mysql");
    let data = dir.path().join("data");
    let port = free_port();
    // Use a private TMPDIR: on startup MariaDB deletes all temporary tables there, including other
    // servers'.
    let tmp_dir = dir.path().to_owned();
    let output = as_user("mysql", Path::new("/usr/bin/mariadb-install-db"))
        .env("TMPDIR", &tmp_dir)
        .args(["--no-defaults", "--auth-root-authentication-method=normal"])
        .arg(format!("--datadir={}", data.display()))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let socket = dir.path().join("socket");
    Some(Server::new(port, dir, move |_| {
        let mut command = as_user("mysql", Path::new("/usr/sbin/mariadbd"));
        command
            .env("TMPDIR", &tmp_dir)
            .args(["--no-defaults", "--bind-address=127.0.0.1"])
            .arg(format!("--port={port}"))
            .arg(format!("--socket={}", socket.display()))
            .arg(format!("--datadir={}", data.display()));
        command
    }))
}

/// Starts an in-memory S3 server (moto). Returns `None` if it is not installed.
pub fn s3() -> Option<Server> {
    let moto = repository().join("target/moto/bin/moto_server");
    if !moto.exists() {
        skip("moto in target/moto", ".ci/install");
        return None;
    }
    let dir = TempDir::with_prefix("horolog-s3-").unwrap();
    let port = free_port();
    Some(Server::new(port, dir, move |_| {
        let mut command = Command::new(&moto);
        command.args(["-H", "127.0.0.1", "-p", &port.to_string()]);
        command
    }))
}
