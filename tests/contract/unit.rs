//! The systemd unit: its own command lines, with its environment, as its user.

use rustix::process::geteuid;
use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::support::http::{Answer, connect, read};
use crate::support::node::{cli, program};
use crate::support::ports::free_address;
use crate::support::process::{Process, SpawnGuarded};
use crate::support::wait_for;

const UNIT: &str = include_str!("../../deploy/horolog.service");
/// A user and a group that own nothing, in the place of the unit's.
const NOBODY: u32 = 65_534;

/// The values of a key, as systemd reads them: a backslash joins lines, comments go.
fn values(key: &str) -> Vec<String> {
    let joined = UNIT.replace("\\\n", " ");
    let lines = joined.lines().filter(|line| !line.starts_with('#'));
    let pairs = lines.filter_map(|line| line.split_once('='));
    let found = pairs.filter(|(name, _)| *name == key);
    found.map(|(_, value)| value.trim().to_owned()).collect()
}

fn value(key: &str) -> String {
    let [value] = &values(key)[..] else {
        panic!("{key} stands there once")
    };
    value.clone()
}

/// The lines that the unit's head tells operators to write.
fn example() -> BTreeMap<String, String> {
    let told = UNIT
        .lines()
        .filter_map(|line| line.strip_prefix("#   HOROLOG_"));
    let pair = |line: &str| {
        let (name, value) = line.split_once('=').unwrap();
        (format!("HOROLOG_{name}"), value.to_owned())
    };
    told.map(pair).collect()
}

/// A machine on which the unit is installed.
struct Machine {
    root: tempfile::TempDir,
    environment: BTreeMap<String, String>,
}

impl Machine {
    /// `own`: of the addresses in the example those of this node, and where they are here.
    fn new(own: &[(&str, String)]) -> Machine {
        let root = tempfile::tempdir().unwrap();
        let mut environment: BTreeMap<String, String> = values("Environment")
            .iter()
            .map(|pair| pair.split_once('=').unwrap())
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        environment.extend(example());
        for value in environment.values_mut() {
            for (theirs, here) in own {
                *value = value.replace(theirs, here);
            }
        }
        // One node of the example's three is enough for what is looked at here.
        let nodes = environment.get_mut("HOROLOG_CLUSTER_NODES").unwrap();
        nodes.truncate(nodes.find(',').unwrap());
        let machine = Machine { root, environment };
        for value in machine.environment.clone().into_values() {
            assert!(!value.contains('$') && !value.contains('%'), "{value}");
        }
        for dir in ["/etc/horolog", "/var/lib/horolog", "/usr/local/bin"] {
            fs::create_dir_all(machine.place(dir)).unwrap();
        }
        let open = Permissions::from_mode(0o755);
        fs::set_permissions(machine.root.path(), open).unwrap();
        // Copy in a child process. A process spawned by another test would inherit a descriptor
        // opened here for writing, and executing the file would then fail with ETXTBSY.
        let installed = Command::new("install")
            .arg(program())
            .arg(machine.place("/usr/local/bin/horolog"))
            .status();
        assert!(installed.unwrap().success());
        machine.own("/etc/horolog", (0, NOBODY), 0o750);
        assert_eq!(value("StateDirectory"), "horolog");
        machine.own("/var/lib/horolog", (NOBODY, NOBODY), 0o700);
        machine
    }

    /// Where a path of the unit is here.
    fn place(&self, path: &str) -> String {
        format!("{}{path}", self.root.path().display())
    }

    fn own(&self, path: &str, (user, group): (u32, u32), mode: u32) {
        let place = self.place(path);
        fs::set_permissions(&place, Permissions::from_mode(mode)).unwrap();
        if geteuid().is_root() {
            chown(&place, Some(user), Some(group)).unwrap();
        }
    }

    /// A file as the unit's head asks for: root's, readable by the node's group.
    fn write(&self, name: &str, text: &str) {
        let path = format!("/etc/horolog/{name}");
        fs::write(self.place(&path), text).unwrap();
        self.own(&path, (0, NOBODY), 0o640);
    }

    /// A command line of the unit, with this machine's places.
    fn words(&self, line: &str) -> Vec<String> {
        let here = |word: &str| match word.starts_with("/bin/") || !word.starts_with('/') {
            true => word.to_owned(),
            false => self.place(word),
        };
        line.split_whitespace().map(here).collect()
    }

    fn start(&self, log: &Path) -> Process {
        let words = self.words(&value("ExecStart"));
        assert!(!words.concat().contains(['$', '%', '"']), "{words:?}");
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).env_clear();
        for (name, value) in &self.environment {
            let ours = value.starts_with('/');
            command.env(
                name,
                if ours {
                    self.place(value)
                } else {
                    value.clone()
                },
            );
        }
        if geteuid().is_root() {
            // Without root's groups, as systemd does it: the standard library drops them.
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
fn the_unit_starts_a_node_that_reads_its_files() {
    let (http, peer) = (free_address(), free_address());
    let own = [
        ("10.0.0.1:7400", http.to_string()),
        ("10.0.0.1:7500", peer.to_string()),
    ];
    let machine = Machine::new(&own);
    let certs = machine.place("/certs");
    cli(&["cluster", "certs", "--dir", &certs, "--nodes", "1"], &[])
        .code
        .unwrap();
    let mut settings = "[cluster.tls]\n".to_owned();
    for (key, file) in [
        ("ca", "ca.pem"),
        ("cert", "node-1.pem"),
        ("key", "node-1-key.pem"),
    ] {
        machine.write(
            file,
            &fs::read_to_string(format!("{certs}/{file}")).unwrap(),
        );
        let place = machine.place(&format!("/etc/horolog/{file}"));
        settings.push_str(&format!("{key} = {place:?}\n"));
    }
    machine.write("horolog.toml", &settings);
    machine.write("secret", "what-nodes-say-to-each-other\n");
    machine.write("token", "old\n");

    let log = machine.root.path().join("log.txt");
    let mut node = machine.start(&log);
    let pid = node.id();
    let mut ask = |path: &str, token: &str| -> Option<Answer> {
        let ended = node.try_wait().unwrap();
        let said = || fs::read_to_string(&log).unwrap();
        assert!(ended.is_none(), "{ended:?}: {}", said());
        std::net::TcpStream::connect(http).ok()?;
        let mut stream = connect(http);
        let head = format!(
            "GET {path} HTTP/1.1\r\nhost: {http}\r\nconnection: close\r\nauthorization: Bearer {token}\r\n\r\n"
        );
        std::io::Write::write_all(&mut stream, head.as_bytes()).unwrap();
        read(&mut stream)
    };
    let mut answers = |path: &str, token: &str| {
        wait_for(path, || {
            ask(path, token).filter(|answer| answer.status == 200)
        });
    };
    answers("/readyz", "");
    answers("/v1/stats", "old");

    machine.write("token", "new\n");
    let reload = value("ExecReload").replace("$MAINPID", &pid.to_string());
    let words = machine.words(&reload);
    let told = Command::new(&words[0]).args(&words[1..]).status().unwrap();
    assert!(told.success(), "{words:?}");
    answers("/v1/stats", "new");
}

#[test]
fn the_unit_does_not_restart_what_was_removed() {
    let set = values("Environment");
    let status = format!(
        "HOROLOG_NODE_REMOVED_STATUS={}",
        value("RestartPreventExitStatus")
    );
    assert!(set.contains(&status), "{set:?}");
    assert!(!["0", "1", "2"].contains(&value("RestartPreventExitStatus").as_str()));
}
