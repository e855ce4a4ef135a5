//! A private disk for each node: a small ext4 image on a loop device.
//!
//! Such a disk can really fill up, stall, fail and lose power. [`LoopDisk::cut_power`] makes the
//! kernel discard everything that it has not yet written, including the journal, and the next mount
//! recovers as after a power failure. Killing a process loses none of its writes; cutting the power
//! loses all that were not fsynced.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::fault::FaultError;
use crate::support::wait_for;

/// The opcode of the `EXT4_IOC_SHUTDOWN` ioctl.
const SHUTDOWN: rustix::ioctl::Opcode = 0x8004_587d;
/// Tells `EXT4_IOC_SHUTDOWN` not to flush the journal.
const NO_LOG_FLUSH: u32 = 2;
/// `mkfs.ext4` option for the journal size, in MiB.
const JOURNAL_MIB: &str = "size=8";

/// A mounted ext4 image. Dropping it unmounts the image but does not delete it.
pub struct LoopDisk {
    dir: PathBuf,
    image: PathBuf,
    mounted: bool,
}

impl LoopDisk {
    /// Creates an empty disk and mounts it at `dir`.
    ///
    /// # Errors
    /// `Skipped` if this process is not allowed to mount, or the tools are missing.
    pub fn create(dir: &Path, mib: u64) -> Result<LoopDisk, FaultError> {
        let failed = |e: std::io::Error| FaultError::Failed(e.to_string());
        let image = dir.with_extension("img");
        fs::create_dir_all(dir).map_err(failed)?;
        let file = File::create(&image).map_err(failed)?;
        file.set_len(mib << 20).map_err(failed)?;
        let path_text = image.display().to_string();
        let unavailable = |reason: String| FaultError::from_tool_error(reason);
        run(
            "mkfs.ext4",
            &["-q", "-F", "-m", "0", "-J", JOURNAL_MIB, &path_text],
        )
        .map_err(unavailable)?;
        let mut disk = LoopDisk {
            dir: dir.to_owned(),
            image,
            mounted: false,
        };
        disk.mount().map_err(unavailable)?;
        // Remove `lost+found`, because a new node refuses to start in a non-empty directory.
        fs::remove_dir(dir.join("lost+found")).map_err(failed)?;
        Ok(disk)
    }

    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Mounts the image, which replays the journal after a power cut.
    ///
    /// # Errors
    /// The error output of `mount`.
    pub fn mount(&mut self) -> Result<(), String> {
        let image = self.image.display();
        let dir = self.dir.display();
        run(
            "mount",
            &["-o", "loop", &image.to_string(), &dir.to_string()],
        )?;
        self.mounted = true;
        Ok(())
    }

    /// Simulates a power failure: unsynced data is lost, and all further writes and syncs fail.
    ///
    /// # Errors
    /// If the file system does not shut down.
    pub fn cut_power(&self) -> Result<(), String> {
        let dir = File::open(&self.dir).map_err(|e| e.to_string())?;
        // SAFETY: the opcode is `EXT4_IOC_SHUTDOWN`, which takes a pointer to one u32.
        let shutdown = unsafe { rustix::ioctl::Setter::<SHUTDOWN, u32>::new(NO_LOG_FLUSH) };
        // SAFETY: the opcode matches its argument type, and `dir` is an open descriptor.
        unsafe { rustix::ioctl::ioctl(&dir, shutdown) }.map_err(|e| format!("shutdown: {e}"))?;
        drop(dir);
        match File::create(self.dir.join("probe")) {
            Ok(_) => Err("the disk still accepts writes".into()),
            Err(_) => Ok(()),
        }
    }

    /// Unmounts the disk, and waits until the kernel has released the file system.
    ///
    /// Tests that run at the same time hold it briefly: a new process has a copy of every open file
    /// until it starts its program, and `ip -n` copies all mounts into a new namespace. Mounting the
    /// image before then would return the same file system, still without power.
    ///
    /// # Panics
    /// If the disk stays in use.
    pub fn unmount(&mut self) {
        let dir = self.dir.display().to_string();
        wait_for(&format!("{dir} to be unmounted"), || {
            run("umount", &[&dir]).ok()
        });
        self.mounted = false;
        let image = self.image.display().to_string();
        wait_for(
            &format!("the loop device of {image} to be released"),
            || {
                let devices = command_output("losetup", &["--associated", &image]).unwrap();
                devices.is_empty().then_some(())
            },
        );
    }

    /// Freezes or thaws the file system. While it is frozen, every write and sync blocks.
    ///
    /// # Errors
    /// The error output of `fsfreeze`.
    pub fn set_frozen(&self, frozen: bool) -> Result<(), String> {
        let flag = if frozen { "--freeze" } else { "--unfreeze" };
        run("fsfreeze", &[flag, &self.dir.display().to_string()])
    }

    /// Thaws and unmounts any disk at `dir`, such as one left behind by a killed run.
    pub fn force_unmount(dir: &Path) {
        let path_text = dir.display().to_string();
        // Ignore errors: the directory may be neither frozen nor mounted.
        let _ = run("fsfreeze", &["--unfreeze", &path_text]);
        let _ = run("umount", &["-l", &path_text]);
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        if self.mounted {
            LoopDisk::force_unmount(&self.dir);
        }
    }
}

fn run(program: &str, args: &[&str]) -> Result<(), String> {
    command_output(program, args).map(drop)
}

fn command_output(program: &str, args: &[&str]) -> Result<String, String> {
    match Command::new(program).args(args).output() {
        Ok(out) if out.status.success() => Ok(String::from_utf8_lossy(&out.stdout).into_owned()),
        Ok(out) => Err(format!(
            "{program}: {}",
            String::from_utf8_lossy(&out.stderr).trim()
        )),
        Err(error) => Err(format!("{program}: {error}")),
    }
}

/// Verifies that the fault is real: synced data survives a power cut, and unsynced data does not.
#[test]
fn power_cut_loses_only_unsynced_data() {
    use std::io::{Read, Write};
    use std::process::Stdio;
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("disk");
    let mut disk = match LoopDisk::create(&dir, 32) {
        Ok(disk) => disk,
        Err(FaultError::Skipped(reason)) => {
            return crate::support::skip(&reason, "apt-get install e2fsprogs, and run as root");
        }
        Err(FaultError::Failed(reason)) => panic!("{reason}"),
    };
    let mut synced = File::create(dir.join("synced")).unwrap();
    synced.write_all(&[1; 10_000]).unwrap();
    synced.sync_all().unwrap();
    File::open(&dir).unwrap().sync_all().unwrap();
    synced.write_all(&[2; 10_000]).unwrap();
    fs::write(dir.join("other"), [3; 100]).unwrap();
    disk.cut_power().unwrap();
    assert!(synced.sync_all().is_err());
    drop(synced);

    // The power must come back even if another mount namespace has a copy of the mount.
    let mut holder = Command::new("unshare")
        .args(["--mount", "sh", "-c", "echo; sleep 0.5"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    holder.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    disk.unmount();
    disk.mount().unwrap();
    holder.wait().unwrap();
    assert_eq!(fs::read(dir.join("synced")).unwrap(), [1; 10_000]);
    assert!(!dir.join("other").exists());
}
