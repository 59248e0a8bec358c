//! Goal: flushed data survives a power loss, and unflushed data is sometimes kept and sometimes lost. Flushes fail or
//! slow down on request. The wall clock is shifted and the monotonic clock is not.
//!
//! Method: this test binary, rerun with the library, acts as the node. It aborts, and the power loss is then applied to
//! its data.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant, SystemTime};

use duolog_chaos::power;
use duolog_chaos::preload::{self, Control};

const PAGE: usize = 4_096;
const SEEDS: u64 = 24;

/// A temporary directory with the library and a node's files.
struct Sandbox {
    dir: PathBuf,
    library: PathBuf,
    control: Control,
    _root: tempfile::TempDir,
}

impl Sandbox {
    fn new() -> Sandbox {
        let root = tempfile::tempdir().expect("a directory");
        let dir = root.path().canonicalize().expect("it exists");
        fs::create_dir(dir.join("data")).expect("a directory");
        let control = Control::create(&dir.join("control")).expect("a control file");
        Sandbox { library: preload::write_library(&dir).expect("the library"), control, dir, _root: root }
    }

    fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    fn run(&self, part: &str) -> ExitStatus {
        let mut command = Command::new(std::env::current_exe().expect("a path"));
        command.args(["--exact", "preload::node", "--nocapture", "--test-threads=1"]).env("CHAOS_TEST_PART", part);
        command.env("LD_PRELOAD", &self.library).env("DUOLOG_CHAOS_CONTROL", self.dir.join("control"));
        command.env("DUOLOG_CHAOS_DATA", self.data()).env("DUOLOG_CHAOS_SHADOW", self.dir.join("shadow"));
        command.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null());
        command.status().expect("the test program")
    }

    fn cut(&self, seed: u64) {
        power::cut(&self.data(), &self.dir.join("shadow"), seed).expect("a cut");
    }
}

/// The simulated node. Does nothing in a normal test run.
#[test]
fn node() {
    let Ok(part) = std::env::var("CHAOS_TEST_PART") else { return };
    let data = PathBuf::from(std::env::var("DUOLOG_CHAOS_DATA").expect("set"));
    match part.as_str() {
        "write" => write(&data),
        "reuse" => {
            // A rename reuses the inode on every file system.
            fs::write(data.with_file_name("object"), [1]).expect("a write");
            fs::rename(data.with_file_name("object"), data.join("f")).expect("a rename");
            fs::write(data.join("f"), [2; 8 * PAGE]).expect("a write");
            for path in [data.join("f"), data] {
                File::open(path).and_then(|file| file.sync_all()).expect("a flush");
            }
        }
        "fail" => assert!(File::create(data.join("f")).expect("a file").sync_data().is_err()),
        "full" => {
            let mut file = File::create(data.join("full")).expect("a file");
            let error = file.write_all(&[7; 8 * PAGE]).expect_err("the disk is full");
            assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
            let length = file.metadata().expect("its length").len();
            assert!((1..8 * PAGE as u64).contains(&length), "the beginning was written: {length}");
            file.sync_data().expect("written data can be flushed");
            assert!(file.write_all(&[7; 10]).is_err());
        }
        "slow" => {
            let begin = Instant::now();
            File::create(data.join("f")).expect("a file").sync_data().expect("a flush");
            assert!(begin.elapsed() >= Duration::from_millis(200));
        }
        "clock" => {
            let (wall, real) =
                (SystemTime::now(), fs::metadata(&data).and_then(|data| data.modified()).expect("a time"));
            let ahead = wall.duration_since(real).expect("ahead").as_secs();
            assert!((3_600..3_700).contains(&ahead), "{ahead} s");
            // The first clock read opens the control file. The sleep uses the kernel's clock.
            std::thread::sleep(Duration::from_millis(1));
        }
        other => panic!("no part {other}"),
    }
}

fn write(data: &Path) -> ! {
    let create = |name: &str, byte: u8| {
        let mut file = OpenOptions::new().write(true).create_new(true).open(data.join(name)).expect("a new file");
        file.write_all(&[byte; 8 * PAGE]).expect("a write");
        file
    };
    let sync_dir = || File::open(data).and_then(|dir| dir.sync_all()).expect("a flush");
    let kept = create("kept", 1);
    for name in ["removed", "replaced"] {
        create(name, 2).sync_all().expect("a flush");
    }
    kept.sync_data().expect("a flush");
    sync_dir();
    kept.write_all_at(&[9; 2 * PAGE], 3 * PAGE as u64).expect("a write");
    kept.write_all_at(&[9; PAGE], 8 * PAGE as u64).expect("a write");
    kept.write_all_at(&[7; 10], 0).expect("a write");
    kept.sync_data().expect("a flush");
    kept.write_all_at(&[5; 10], 0).expect("a write");
    kept.write_all_at(&[5; 10], 5 * PAGE as u64).expect("a write");
    create("unnamed", 3).sync_all().expect("a flush");
    create("replaced.new", 4).sync_all().expect("a flush");
    fs::rename(data.join("replaced.new"), data.join("replaced")).expect("a rename");
    fs::remove_file(data.join("removed")).expect("a removal");
    std::process::abort();
}

/// The byte that fills the file, or `None` if the file does not exist.
fn all(path: &Path) -> Option<u8> {
    let bytes = fs::read(path).ok()?;
    assert_eq!(bytes.len(), 8 * PAGE, "{}", path.display());
    assert!(bytes.iter().all(|byte| *byte == bytes[0]), "{}", path.display());
    Some(bytes[0])
}

#[test]
fn power_loss_keeps_a_flushed_file_that_reuses_an_outside_inode() {
    let sandbox = Sandbox::new();
    assert!(sandbox.run("reuse").success());
    sandbox.cut(0);
    assert_eq!(all(&sandbox.data().join("f")), Some(2));
}

#[test]
fn power_loss_keeps_flushed_data_and_may_drop_unflushed_writes() {
    let mut seen = [const { BTreeSet::new() }; 3];
    for seed in 0..SEEDS {
        let sandbox = Sandbox::new();
        assert!(!sandbox.run("write").success(), "it aborts");
        assert!(sandbox.control.is_alive());
        sandbox.cut(seed);
        let of = |name: &str| sandbox.data().join(name);

        let kept = fs::read(of("kept")).expect("its name and length were flushed");
        assert_eq!(kept.len(), 9 * PAGE);
        assert_eq!((kept[10], kept[PAGE], kept[3 * PAGE], kept[8 * PAGE]), (1, 1, 9, 9), "flushed");
        assert!(kept[..10] == [7; 10] || kept[..10] == [5; 10], "{:?}", &kept[..10]);
        seen[0].insert((kept[0] == 5, kept[5 * PAGE] == 5));

        seen[1].insert((all(&of("unnamed")) == Some(3), all(&of("removed")) == Some(2)));
        let replaced = (all(&of("replaced")), all(&of("replaced.new")));
        assert!([(Some(4), None), (Some(2), Some(4)), (Some(2), None)].contains(&replaced), "{replaced:?}");
        seen[2].insert((replaced.0 == Some(4), false));

        // All data is durable now, so a second power loss loses nothing.
        let before = fs::read_dir(sandbox.data()).expect("a list").count();
        assert_eq!(
            power::cut(&sandbox.data(), &sandbox.dir.join("shadow"), seed + 1).expect("a cut"),
            power::Lost::default()
        );
        assert_eq!(fs::read_dir(sandbox.data()).expect("a list").count(), before);
    }
    assert_eq!(seen.map(|seen| seen.len()), [4, 4, 2]);
}

#[test]
fn injects_io_errors_slow_flushes_and_clock_skew() {
    let sandbox = Sandbox::new();
    assert!(!sandbox.run("fail").success(), "no fault is set yet, so the flush succeeds");
    sandbox.control.set_flush_fails(true).expect("the control file");
    assert!(sandbox.run("fail").success());
    sandbox.control.set_flush_fails(false).expect("the control file");
    assert!(!sandbox.run("full").success(), "the disk is not full yet");
    sandbox.control.set_no_space(true).expect("the control file");
    assert!(sandbox.run("full").success());
    sandbox.control.set_no_space(false).expect("the control file");
    sandbox.control.set_flush_delay(Duration::from_millis(200)).expect("the control file");
    assert!(sandbox.run("slow").success());
    sandbox.control.set_flush_delay(Duration::ZERO).expect("the control file");
    sandbox.control.set_clock_offset_ms(3_600_000).expect("the control file");
    assert!(sandbox.run("clock").success());
}
