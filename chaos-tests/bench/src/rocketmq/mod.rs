//! The cases that use RocketMQ's protocols. Their loads are in `chaos-tests/bench/load/rocketmq`: `Load.java` on
//! the gRPC client, and `ClassicLoad.java` on the classic client. One JVM serves all sides of a comparison, so the
//! client is equally warm for each.

mod cases;
pub mod side;

use std::cell::{Cell, RefCell};
use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use rustix::process::Signal;

use super::figures::Figures;
use super::load::LoadProcess;
use super::report::Report;
use super::round::{self, Against, Bench};
use super::script::Script;
use super::side::{Side, send_signal};
use super::{Lab, kafka};
use cases::{Case, Load, Suite};
use side::{Client, PROXY_PORT};

/// The properties of a RocketMQ that is paused between its turns. It must not take a pause for a failure.
const PAUSABLE: &str = "controllerHeartBeatTimeoutMills=3600000
brokerNotActiveTimeoutMillis=3600000
haMaxTimeSlaveNotCatchup=3600000
haHousekeepingInterval=3600000";

/// The properties for lite topics. The default store maps a file for each, and Linux allows a process 65,530 mappings.
const LITE: &str = "enableLmq=true
enableMultiDispatch=true
storeType=defaultRocksDB
maxLiteSubscriptionCount=200000";

const TRANSACTION_THREADS: u32 = 64;

const LEADER_KILL_SETTINGS: &str = "seconds=40 rate=500";
const KILL_AFTER: Duration = Duration::from_secs(6);

pub fn case_names() -> Vec<String> {
    cases::suites().into_iter().flat_map(|suite| suite.cases).map(|(name, _)| name).collect()
}

/// Returns the script for a cluster with a name and ports of its own.
pub fn install() -> Result<Script> {
    Ok(Script::install("rocketmq")?
        .with("ROCKETMQ_CLUSTER", "bench")
        .with("ROCKETMQ_BASE_PORT", PROXY_PORT.to_string()))
}

pub fn run(script: &Script, lab: &Lab, report: &mut Report) -> Result<()> {
    for Suite { against, client, nodes, flush, cases } in cases::suites() {
        let cases = lab.selected(cases);
        if cases.is_empty() {
            continue;
        }
        let mut script = script.clone().with("ROCKETMQ_FLUSH", flush.config());
        if cases.iter().any(|(_, case)| matches!(case.load, Load::CheckBack)) {
            // A commit blocks a thread until its flush. By default there are 12 on two cores, and waiting commits are dropped.
            let commits = format!("endTransactionThreadPoolNums={TRANSACTION_THREADS}\nbrokerFastFailureEnable=false");
            script = script.with("ROCKETMQ_EXTRA", format!("{PAUSABLE}\n{commits}"));
        } else if against == Against::WarmPeer {
            script = script.with("ROCKETMQ_EXTRA", PAUSABLE);
        } else if cases.iter().any(|(_, case)| matches!(case.load, Load::Lite { .. })) {
            script = script.with("ROCKETMQ_EXTRA", LITE);
        }
        if client == Client::Classic {
            // An idle proxy would add to RocketMQ's CPU time.
            script = script.with("ROCKETMQ_PROXY", "none");
        }
        let arguments: &[&str] = match client {
            Client::Grpc => &["grpc", "Load"],
            Client::Classic => &["classic-load"],
        };
        let tool = RefCell::new(LoadProcess::spawn(script.command().args(arguments))?);
        let (sides, passes) = (round::sides(lab, against, &script, nodes, Default::default()), Cell::new(0));
        round::compare(lab, against, &sides, &cases, report, |side| {
            let pass = passes.replace(passes.get() + 1);
            let bench = RocketMqBench { side, lab, client, tool: &tool, seconds: lab.seconds, pass };
            side.create_topics(&cases.iter().map(|(_, case)| (bench.topic(case), case.topic)).collect::<Vec<_>>())?;
            Ok(bench)
        })?;
    }
    Ok(())
}

/// One side in one round.
struct RocketMqBench<'a> {
    side: &'a Side,
    lab: &'a Lab,
    client: Client,
    tool: &'a RefCell<LoadProcess>,
    seconds: u32,
    /// Each pass has its own topics, because consumers of the previous pass may still be polling.
    pass: u32,
}

impl RocketMqBench<'_> {
    fn topic(&self, case: &Case) -> String {
        format!("{}-{}", case.name, self.pass)
    }

    fn check_back(&self, topic: &str) -> Result<Figures> {
        if matches!(self.side, Side::Duolog(_)) {
            return kafka::check_back(self.side, self.lab, TRANSACTION_THREADS);
        }
        let (brokers, mut tool) = (self.side.pids()?, self.tool.borrow_mut());
        let settings = format!("seconds={} topic={topic} endpoints={}", self.seconds, self.side.endpoints(self.client));
        tool.write_line(&format!("transact {settings} inflight={TRANSACTION_THREADS}"))?;
        let figures = tool.measure(&brokers)?;
        tool.write_line(&format!("verify {settings} backlog={}", figures.require("committed")?))?;
        tool.await_result()?;
        Ok(figures)
    }

    /// Each read has a new consumer group, which both sides create on first use.
    fn classic_push(&self, topic: &str) -> Result<Figures> {
        let (brokers, mut tool) = (self.side.pids()?, self.tool.borrow_mut());
        let settings = format!("seconds={} topic={topic} endpoints={}", self.seconds, self.side.endpoints(self.client));
        tool.write_line(&format!("fill {settings} inflight=256"))?;
        let (backlog, mut group) = (tool.await_result()?.require("records")?, 0);
        round::repeat_read(|| {
            group += 1;
            tool.write_line(&format!("push {settings} backlog={backlog} group={topic}-{group}"))?;
            tool.measure(&brokers)
        })
    }
}

impl Bench for RocketMqBench<'_> {
    type Case = Case;

    fn side(&self) -> &Side {
        self.side
    }

    /// A JVM compiles what is called often, so the warm-up spends its time at the full rate.
    fn warm(&self, case: &Case) -> Result<Figures> {
        let seconds = match case.load {
            Load::Send { .. } | Load::CheckBack => 25,
            Load::Push if self.client == Client::Classic => self.seconds,
            Load::Receive | Load::Push => 8,
            Load::Delay | Load::LeaderKill | Load::Lite { .. } => 4,
        };
        RocketMqBench { seconds, ..*self }.measure(case)
    }

    fn measure(&self, case: &Case) -> Result<Figures> {
        let (topic, seconds, message_type) = (self.topic(case), self.seconds, case.topic.message_type.name());
        let load = match case.load {
            Load::Send { in_flight } => format!("send seconds={seconds} inflight={in_flight} type={message_type}"),
            Load::Receive => format!("simple seconds={seconds} inflight=256"),
            Load::Push if self.client == Client::Classic => return self.classic_push(&topic),
            Load::Push => format!("push seconds={seconds} inflight=256"),
            Load::Delay => format!("delay seconds={seconds} inflight=256 rate=1000"),
            Load::Lite { topics } => format!("lite topics={topics} inflight=256"),
            Load::CheckBack => return self.check_back(&topic),
            // Each send in flight is a thread. Thousands of them would overload a RocketMQ that has just started.
            Load::LeaderKill if self.client == Client::Classic => {
                format!("send {LEADER_KILL_SETTINGS} inflight=32 call=sync")
            }
            // All messages may be in flight: a client that blocks would hide failures.
            Load::LeaderKill => format!("send {LEADER_KILL_SETTINGS} inflight=20000"),
        };
        let (brokers, mut tool) = (self.side.pids()?, self.tool.borrow_mut());
        let leader = matches!(case.load, Load::LeaderKill).then(|| self.side.leader_pid(&topic)).transpose()?;
        tool.write_line(&format!("{load} topic={topic} endpoints={}", self.side.endpoints(self.client)))?;
        let Some(leader) = leader else { return tool.measure(&brokers) };
        tool.await_start()?;
        sleep(KILL_AFTER);
        send_signal(leader, Signal::KILL)?;
        tool.await_result()
    }
}
