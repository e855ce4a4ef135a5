//! Runs the commands of the systemd unit with the unit's environment, as an unprivileged user.

use rustix::process::geteuid;
use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::child_process::{Process, SpawnGuarded};
use crate::support::http_client::{HttpResponse, connect, read};
use crate::support::node_process::{cli, program};
use crate::support::ports::free_address;
use crate::support::{skip, wait_for};

const UNIT: &str = include_str!("../../deploy/horolog.service");
/// The uid and gid of `nobody`, used in place of the unit's user and group.
const NOBODY: u32 = 65_534;

/// Returns the values of the directive `key` in the systemd unit file. As in systemd, a backslash
/// joins lines and comments are ignored.
fn values(key: &str) -> Vec<String> {
    let joined = UNIT.replace("\\\n", " ");
    let lines = joined.lines().filter(|line| !line.starts_with('#'));
    let pairs = lines.filter_map(|line| line.split_once('='));
    let found = pairs.filter(|(name, _)| *name == key);
    found.map(|(_, value)| value.trim().to_owned()).collect()
}

fn value(key: &str) -> String {
    let [value] = &values(key)[..] else {
        panic!("{key} must appear exactly once")
    };
    value.clone()
}

/// Returns the example settings from the unit's header comment.
fn example() -> BTreeMap<String, String> {
    let lines = UNIT
        .lines()
        .filter_map(|line| line.strip_prefix("#   HOROLOG_"));
    let pair = |line: &str| {
        let (name, value) = line.split_once('=').unwrap();
        (format!("HOROLOG_{name}"), value.to_owned())
    };
    lines.map(pair).collect()
}

/// A temporary root directory with the unit installed.
struct Installation {
    root: tempfile::TempDir,
    environment: BTreeMap<String, String>,
}

impl Installation {
    /// Installs the systemd unit's example configuration in a temporary root directory. `addresses`
    /// pairs each network address in the example with the one to use instead.
    fn new(addresses: &[(&str, String)]) -> Installation {
        let root = tempfile::tempdir().unwrap();
        let mut environment: BTreeMap<String, String> = values("Environment")
            .iter()
            .map(|pair| pair.split_once('=').unwrap())
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        environment.extend(example());
        for value in environment.values_mut() {
            for (documented, actual) in addresses {
                *value = value.replace(documented, actual);
            }
        }
        // This test needs only the first of the example's three nodes.
        let nodes = environment.get_mut("HOROLOG_CLUSTER_NODES").unwrap();
        nodes.truncate(nodes.find(',').unwrap());
        let install = Installation { root, environment };
        for value in install.environment.clone().into_values() {
            assert!(!value.contains('$') && !value.contains('%'), "{value}");
        }
        for dir in ["/etc/horolog", "/var/lib/horolog", "/usr/local/bin"] {
            fs::create_dir_all(install.local_path(dir)).unwrap();
        }
        let open = Permissions::from_mode(0o755);
        fs::set_permissions(install.root.path(), open).unwrap();
        // Use a child process to copy the binary. If this process opened the copy for writing, a
        // process spawned by another test could inherit the descriptor, and executing the copy
        // would fail with ETXTBSY.
        let installed = Command::new("install")
            .arg(program())
            .arg(install.local_path("/usr/local/bin/horolog"))
            .status();
        assert!(installed.unwrap().success());
        install.set_owner("/etc/horolog", (0, NOBODY), 0o750);
        assert_eq!(value("StateDirectory"), "horolog");
        install.set_owner("/var/lib/horolog", (NOBODY, NOBODY), 0o700);
        install
    }

    /// Maps an absolute path from the unit into the temporary root.
    fn local_path(&self, path: &str) -> String {
        format!("{}{path}", self.root.path().display())
    }

    fn set_owner(&self, path: &str, (user, group): (u32, u32), mode: u32) {
        let local = self.local_path(path);
        fs::set_permissions(&local, Permissions::from_mode(mode)).unwrap();
        if geteuid().is_root() {
            chown(&local, Some(user), Some(group)).unwrap();
        }
    }

    /// Writes a configuration file that is owned by root and readable by the node's Unix group, as
    /// the comment at the top of the systemd unit file prescribes.
    fn write(&self, name: &str, text: &str) {
        let path = format!("/etc/horolog/{name}");
        fs::write(self.local_path(&path), text).unwrap();
        // A node accepts a group-readable key only if root owns it.
        let mode = if geteuid().is_root() { 0o640 } else { 0o600 };
        self.set_owner(&path, (0, NOBODY), mode);
    }

    /// Splits a command line from the unit and maps its paths into the temporary root.
    fn command_line(&self, line: &str) -> Vec<String> {
        let map_path = |word: &str| {
            if word.starts_with("/bin/") || !word.starts_with('/') {
                word.to_owned()
            } else {
                self.local_path(word)
            }
        };
        line.split_whitespace().map(map_path).collect()
    }

    fn start(&self, log: &Path) -> Process {
        let args = self.command_line(&value("ExecStart"));
        assert!(!args.concat().contains(['$', '%', '"']), "{args:?}");
        let mut command = Command::new(&args[0]);
        command.args(&args[1..]).env_clear();
        for (name, value) in &self.environment {
            let is_path = value.starts_with('/');
            command.env(
                name,
                if is_path {
                    self.local_path(value)
                } else {
                    value.clone()
                },
            );
        }
        if geteuid().is_root() {
            // The standard library also drops root's supplementary groups, as systemd does.
            command.uid(NOBODY).gid(NOBODY);
        }
        let log = File::create(log).unwrap();
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn_guarded()
            .unwrap()
    }
}

#[test]
fn unit_starts_node_and_reloads_token() {
    let http = free_address();
    let peer = free_address();
    let addresses = [
        ("10.0.0.1:7400", http.to_string()),
        ("10.0.0.1:7500", peer.to_string()),
    ];
    let install = Installation::new(&addresses);
    let certs = install.local_path("/certs");
    cli(&["cluster", "certs", "--dir", &certs, "--nodes", "1"], &[])
        .code
        .unwrap();
    let mut settings = "[cluster.tls]\n".to_owned();
    for (key, file) in [
        ("ca", "ca.pem"),
        ("cert", "node-1.pem"),
        ("key", "node-1-key.pem"),
    ] {
        install.write(
            file,
            &fs::read_to_string(format!("{certs}/{file}")).unwrap(),
        );
        let local = install.local_path(&format!("/etc/horolog/{file}"));
        settings.push_str(&format!("{key} = {local:?}\n"));
    }
    install.write("horolog.toml", &settings);
    install.write("secret", "what-nodes-say-to-each-other\n");
    install.write("token", "old\n");

    let log = install.root.path().join("log.txt");
    let mut node = install.start(&log);
    let pid = node.id();
    let mut get = |path: &str, token: &str| -> Option<HttpResponse> {
        let exited = node.try_wait().unwrap();
        let logs = || fs::read_to_string(&log).unwrap();
        assert!(exited.is_none(), "{exited:?}: {}", logs());
        std::net::TcpStream::connect(http).ok()?;
        let mut stream = connect(http);
        let head = format!(
            "GET {path} HTTP/1.1\r\nhost: {http}\r\nconnection: close\r\nauthorization: Bearer {token}\r\n\r\n"
        );
        std::io::Write::write_all(&mut stream, head.as_bytes()).unwrap();
        read(&mut stream)
    };
    let mut wait_ok = |path: &str, token: &str| {
        wait_for(path, || {
            get(path, token).filter(|response| response.status == 200)
        });
    };
    wait_ok("/readyz", "");
    wait_ok("/v1/stats", "old");

    install.write("token", "new\n");
    let reload = value("ExecReload").replace("$MAINPID", &pid.to_string());
    let args = install.command_line(&reload);
    if !Path::new(&args[0]).exists() {
        return skip(&args[0], "apt-get install procps");
    }
    let status = Command::new(&args[0]).args(&args[1..]).status().unwrap();
    assert!(status.success(), "{args:?}");
    wait_ok("/v1/stats", "new");
}

#[test]
fn unit_does_not_restart_removed_node() {
    let set = values("Environment");
    let status = format!(
        "HOROLOG_NODE_REMOVED_STATUS={}",
        value("RestartPreventExitStatus")
    );
    assert!(set.contains(&status), "{set:?}");
    assert!(!["0", "1", "2"].contains(&value("RestartPreventExitStatus").as_str()));
}

#[test]
fn unit_allows_documented_backup_directory() {
    let optional = value("ReadWritePaths");
    let dir = optional.strip_prefix('-').unwrap();
    assert!(include_str!("../../deploy/README.md").contains(&format!("dir = {dir:?}")));
}
