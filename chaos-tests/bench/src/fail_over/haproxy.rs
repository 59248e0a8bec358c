//! HAProxy in front of a cluster, with the config that the deployments use.

use std::fs::File;
use std::net::TcpStream;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use duolog_local_cluster::{Ports, address};
use serde_json::{Value, json};

use crate::chaos_tests_dir;
use crate::duolog::{Duolog, Setup};
use crate::load::LoadProcess;

/// Three for each of the four broker groups.
pub const PORT_COUNT: u16 = 12;

/// The process is killed on drop.
pub struct HaProxy {
    pub process: LoadProcess,
    /// The `namesrvAddr` of its clients.
    pub address: String,
}

impl HaProxy {
    /// The cluster must run with [`setup`].
    pub fn start(cluster: &Duolog) -> Result<HaProxy> {
        let port = frontend_port(cluster);
        let log = cluster.dir().join("haproxy.log");
        let mut command = Command::new("haproxy");
        command.args(["-db", "-f"]).arg(chaos_tests_dir().join("../deploy/haproxy/haproxy.cfg"));
        command.env("BIND", format!("{}-{}", address(port), port + PORT_COUNT - 1));
        command.env("CA_FILE", "").env("RUN_AS", "").stderr(File::create(&log)?);
        for (id, ports) in cluster.ports().enumerate() {
            command.env(format!("NODE_{id}"), format!("127.0.0.1:+{}", listener_port(ports) - port));
            command.env(format!("HTTP_PORT_{id}"), ports.http.to_string());
        }
        // HAProxy would share the port with another instance.
        ensure!(TcpStream::connect(address(port)).is_err(), "port {port} is in use: stop its process");
        let mut process = LoadProcess::spawn(&mut command).context("this case needs the package haproxy")?;
        while TcpStream::connect(address(port)).is_err() {
            ensure!(matches!(process.has_ended(), Ok(false)), "HAProxy has exited: see {}", log.display());
            sleep(Duration::from_millis(50));
        }
        Ok(HaProxy { process, address: address(port).to_string() })
    }
}

/// Gives each node a second remoting listener, which advertises HAProxy.
pub fn setup() -> Setup {
    Setup { node_config: Some(listener), ..Setup::default() }
}

fn listener(cluster: &Duolog, ports: Ports) -> Value {
    json!({ "listeners": [{
        "name": "balanced",
        "protocol": "remoting",
        "address": address(listener_port(ports)),
        "advertised": address(frontend_port(cluster)),
        "proxy_protocol": true,
    }] })
}

/// The first port of that listener.
pub fn listener_port(ports: Ports) -> u16 {
    ports.remoting - 2 * PORT_COUNT
}

fn frontend_port(cluster: &Duolog) -> u16 {
    listener_port(cluster.ports().next().expect("a cluster has nodes")) - PORT_COUNT
}
