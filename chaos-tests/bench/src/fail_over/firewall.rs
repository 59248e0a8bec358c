//! A network namespace with a firewall. It needs root, iproute2 and nftables.

use std::process::Command;
use std::{io, thread};

use anyhow::{Result, bail};

use crate::system;

/// Runs `work` on a thread with its own network namespace, which its child processes inherit.
pub fn in_namespace(work: impl FnOnce(&Firewall) -> Result<()> + Send) -> Result<()> {
    let enter = || {
        // SAFETY: the call takes no pointer, and affects only this thread.
        if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
            bail!("cannot create a network namespace: {}. Run this case as root", io::Error::last_os_error());
        }
        execute("ip link set lo up")?;
        // A drop in the output hook would be reported to the sender.
        execute("nft add table ip bench ; add chain ip bench input { type filter hook input priority 0 ; }")?;
        work(&Firewall(()))
    };
    thread::scope(|scope| scope.spawn(enter).join().expect("the case does not panic"))
}

pub struct Firewall(());

impl Firewall {
    /// Drops the packets that match one of these nftables expressions. All rules take effect together.
    pub fn drop_packets(&self, matches: &[String]) -> Result<()> {
        let rules: Vec<_> = matches.iter().map(|packets| format!("add rule ip bench input {packets} drop")).collect();
        execute(&format!("nft {}", rules.join(" ; ")))
    }

    pub fn open(&self) -> Result<()> {
        execute("nft flush chain ip bench input")
    }
}

fn execute(line: &str) -> Result<()> {
    let words: Vec<&str> = line.split(' ').collect();
    system::execute(Command::new(words[0]).args(&words[1..]), "iproute2 and nftables").map(drop)
}
