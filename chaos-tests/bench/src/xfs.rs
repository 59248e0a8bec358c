//! XFS on a loop device, for the cases that need a journal. It needs root and xfsprogs.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::system;

/// The start of the cases' names.
pub const PREFIX: &str = "xfs-";
/// Room for three replicas of a stream, and for the space that the logs allocate ahead.
const IMAGE_MIB: u32 = 12 << 10;

/// Checks that this machine and user can run the cases.
pub fn check() -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "they mount a loop device, which needs root");
    execute(Command::new("mkfs.xfs").arg("-V")).map(drop)
}

/// Runs `work` with a file system whose image is in `dir`. A mount that an interrupted run has left is used again, because it
/// has the process ids of that run's peer.
pub fn with_mount(dir: &Path, work: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let (image, mount) = (dir.join("xfs.img"), dir.join("xfs"));
    fs::create_dir_all(&mount)?;
    let is_mounted = || anyhow::Ok(fs::metadata(&mount)?.dev() != fs::metadata(dir)?.dev());
    let prepared = if is_mounted()? { Ok(()) } else { create(&image, &mount) };
    let result = prepared.and_then(|()| work(&mount));
    if is_mounted()? {
        execute(Command::new("umount").arg(&mount))?;
    }
    result.and(fs::remove_file(&image).with_context(|| format!("cannot delete {}", image.display())))
}

fn create(image: &Path, mount: &Path) -> Result<()> {
    // In a sparse image, each flush would also allocate blocks of the outer file system.
    let mut file = File::create(image)?;
    let zeros = vec![0; 1 << 20];
    (0..IMAGE_MIB).try_for_each(|_| file.write_all(&zeros))?;
    file.sync_all()?;
    execute(Command::new("mkfs.xfs").args(["-q", "-K"]).arg(image))?;
    // Without direct I/O, the data would pass two page caches.
    let device = execute(Command::new("losetup").args(["--find", "--show", "--direct-io=on"]).arg(image))?;
    let mounted = execute(Command::new("mount").arg(device.trim()).arg(mount));
    // A mounted device stays attached until it is unmounted.
    execute(Command::new("losetup").args(["--detach", device.trim()]))?;
    mounted.map(drop)
}

fn execute(command: &mut Command) -> Result<String> {
    system::execute(command, "xfsprogs and util-linux")
}
