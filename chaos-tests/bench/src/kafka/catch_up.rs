//! The case `catch-up`: a consumer reads small batches from a cold disk, some time after the last write.
//!
//! All clusters run at once, so that they share one wait. Only one of them has a load at any time.
//!
//! ```text
//!   Kafka      write                   warm-up                    read
//!   baseline           write                               read          … further rounds
//!   Duolog                     write   ── WAIT ──   read
//! ```

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::backlog::{self, Backlog};
use super::hot_path::HotPath;
use crate::figures::Figures;
use crate::report::{DUOLOG, PEER, Report};
use crate::round::{self, Against};
use crate::script::Script;
use crate::side::Side;
use crate::{Lab, page_cache};

pub const NAME: &str = "catch-up";
/// From Duolog's last write to its first read. Its third round should end within two minutes of that write.
const WAIT: Duration = Duration::from_secs(80);
const WARM_UP_LIMIT: Duration = Duration::from_secs(70);

pub fn run(script: &Script, lab: &Lab, program: &Path, report: &mut Report) -> Result<()> {
    let mut sides = round::sides(lab, Against::FreshPeer, script, 3, Default::default());
    sides.sort_by_key(|(name, _)| *name == DUOLOG);
    let mut result = compare(&sides, lab, program, report);
    for (_, side) in &sides {
        result = result.and(side.stop());
    }
    result
}

fn compare(sides: &[(&str, Side)], lab: &Lab, program: &Path, report: &mut Report) -> Result<()> {
    let mut readers = Vec::new();
    for (name, side) in sides {
        side.start()?;
        let backlog = Backlog::of_small_batches(&HotPath { side, lab, program })?;
        readers.push(Reader { name, side, backlog, written_at: Instant::now() });
    }
    let last_write = Instant::now();
    if let Some(peer) = readers.iter_mut().find(|reader| reader.name == PEER) {
        round::warm_up(WARM_UP_LIMIT, &peer.side.pids()?, || Ok(vec![peer.measure()?]))?;
    }
    sleep(WAIT.saturating_sub(last_write.elapsed()));
    for _ in 0..lab.rounds {
        for reader in readers.iter_mut().rev() {
            report.add(NAME, reader.name, reader.measure()?)?;
        }
    }
    Ok(())
}

struct Reader<'a> {
    name: &'a str,
    side: &'a Side,
    backlog: Backlog,
    written_at: Instant,
}

impl Reader<'_> {
    fn measure(&mut self) -> Result<Figures> {
        let dir = self.side.data_dir()?;
        let mut figures = round::repeat_read(|| page_cache::evict(&dir).and_then(|()| self.backlog.read_tenth(0)))?;
        figures.insert("since_last_write_s", self.written_at.elapsed().as_secs_f64());
        if let Side::Duolog(cluster) = self.side {
            figures.insert("packed_bytes_per_byte", cluster.packed_bytes_per_node()? / backlog::BYTES as f64);
        }
        Ok(figures)
    }
}
