//! The log on standard output and in memory, and the audit log.

use std::fs::File;
use std::sync::Arc;

use anyhow::Context;
use duolog_security::audit;
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, fmt};

use crate::config::{LogFormat, Logging};
use crate::node::recent_log::RECENT_LOG;

/// Log filter if `RUST_LOG` is not set. The silenced parts of openraft log redirects and the effects of a shutdown as
/// errors. Their real failures reach this node's own code, which logs them.
const LOG_FILTER: &str = "info,openraft=error,openraft::raft=off,openraft::storage::callback=off,openraft::core::heartbeat=off,h2=warn,hyper=warn,tonic=warn";

pub fn init(config: &Logging) -> anyhow::Result<()> {
    let audit = config.audit_path.as_ref().map(|path| {
        let opened = File::options().create(true).append(true).open(path);
        let file = opened.with_context(|| format!("cannot open {} (logging.audit_path)", path.display()))?;
        let events = Targets::new().with_target(audit::TARGET, Level::INFO);
        anyhow::Ok(fmt::layer().json().flatten_event(true).with_writer(Arc::new(file)).with_filter(events))
    });
    let audit_level = if audit.is_some() { "off" } else { "info" };
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| LOG_FILTER.into());
    let filter = filter.add_directive(format!("{}={audit_level}", audit::TARGET).parse()?);
    let lines = fmt::layer().with_ansi(false);
    let lines = match config.format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().boxed(),
    };
    // `RUST_LOG` does not apply: these lines go into bug reports, and debug events may quote requests.
    let recent_filter = EnvFilter::new(format!("{LOG_FILTER},{}=off", audit::TARGET));
    let recent = fmt::layer().with_ansi(false).with_writer(|| &RECENT_LOG).with_filter(recent_filter);
    tracing_subscriber::registry().with(lines.with_filter(filter)).with(recent).with(audit.transpose()?).init();
    Ok(())
}
