//! A small file system for each node, which can be filled, and can lose unsynced data.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statvfs::statvfs;

use crate::undo::{Undo, UndoGuard, Watchdog};
use crate::{Error, wait};

/// The size of each disk image. Images are sparse files.
const DISK_BYTES: u64 = 6 << 30;
/// The percentage of space left free on a filled disk. A node requires 5%.
const LEFT_PERCENT: u64 = 3;
/// Timeout for a killed process to release its files.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(20);

/// The `EXT4_IOC_SHUTDOWN` ioctl, which stops a file system immediately, like a power loss.
#[allow(unsafe_code, reason = "the ioctl has no safe wrapper")]
mod going_down {
    /// Discards everything that is not on the disk yet.
    pub(super) const NO_LOG_FLUSH: u32 = 2;

    nix::ioctl_read!(
        /// The kernel reads the argument, although the ioctl is declared as returning it.
        shutdown,
        b'X',
        125,
        u32
    );
}

/// Mounted file systems, by node. Dropping them unmounts them.
#[derive(Debug)]
pub struct Disks(Vec<Disk>);

#[derive(Debug)]
struct Disk {
    image: PathBuf,
    path: PathBuf,
    _mounted: UndoGuard,
}

impl Disks {
    /// Mounts a file system at `dir/node-N` for each node. Returns `None` if formatting or mounting
    /// fails, typically for lack of privileges.
    pub fn mount(dir: &Path, nodes: usize, watchdog: &Watchdog) -> Result<Option<Disks>, Error> {
        let mut disks = Vec::new();
        for node in 1..=nodes {
            let (image, path) =
                (dir.join(format!("disk-{node}")), dir.join(format!("node-{node}")));
            let failed = |path: &Path| {
                let path = path.to_owned();
                move |source| Error::File { path, source }
            };
            std::fs::create_dir_all(&path).map_err(failed(&path))?;
            let file = File::create(&image).map_err(failed(&image))?;
            file.set_len(DISK_BYTES).map_err(failed(&image))?;
            let _mounted = watchdog.register(Undo::Unmount(path.clone()))?;
            let made =
                succeeds(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(&image))
                    && mount(&image, &path);
            if !made {
                return Ok(None);
            }
            disks.push(Disk { image, path, _mounted });
        }
        Ok(Some(Disks(disks)))
    }

    /// Simulates a power loss: unsynced data is discarded and all further disk access fails.
    #[allow(unsafe_code, reason = "the ioctl has no safe wrapper")]
    pub(super) fn cut_power(&self, at: usize) -> Result<(), Error> {
        let path = &self.0[at].path;
        let failed = |source| Error::File { path: path.clone(), source };
        let disk = File::open(path).map_err(failed)?;
        let mut how = going_down::NO_LOG_FLUSH;
        // SAFETY: the descriptor is open, and `how` is a `u32` that outlives the call.
        unsafe { going_down::shutdown(disk.as_raw_fd(), &raw mut how) }
            .map_err(|errno| failed(errno.into()))?;
        Ok(())
    }

    /// Remounts the disk once no process is using it. The file system recovers the synced data.
    pub(super) async fn restore_power(&self, at: usize) -> Result<(), Error> {
        let Disk { image, path, .. } = &self.0[at];
        let what = format!("{} is unmounted", path.display());
        // A lazy unmount could leave the image mounted twice, which would corrupt it.
        wait::until(&what, UNMOUNT_TIMEOUT, async || {
            match succeeds(Command::new("umount").arg(path)) {
                true => Ok(()),
                false => Err("the file system is in use"),
            }
        })
        .await?;
        match mount(image, path) {
            true => Ok(()),
            false => Err(Error::Violated { what: format!("cannot remount {}", image.display()) }),
        }
    }

    /// Fills the disk until the node must stop writing. Dropping the guard frees the space.
    pub(super) fn fill(&self, at: usize, watchdog: &Watchdog) -> Result<UndoGuard, Error> {
        let disk = &self.0[at].path;
        let path = disk.join("filler");
        let failed = |source| Error::File { path: path.clone(), source };
        let undo = watchdog.register(Undo::Remove(path.clone()))?;
        let found = statvfs(disk).map_err(|errno| failed(errno.into()))?;
        let block = found.fragment_size();
        let (free, all) = (found.blocks_available() * block, found.blocks() * block);
        let filler = free.saturating_sub(all * LEFT_PERCENT / 100);
        let file = File::create(&path).map_err(failed)?;
        fallocate(&file, FallocateFlags::empty(), 0, filler.cast_signed())
            .map_err(|errno| failed(errno.into()))?;
        Ok(undo)
    }
}

fn mount(image: &Path, path: &Path) -> bool {
    succeeds(Command::new("mount").args(["-o", "loop"]).arg(image).arg(path))
}

fn succeeds(command: &mut Command) -> bool {
    let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}
