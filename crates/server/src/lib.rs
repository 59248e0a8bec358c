//! The `duolog` binary: the broker node and the command-line tools.

mod commands;
mod config;
mod node;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use duolog_cli::{
    AclCommand, BenchCommand, CertCommand, ClusterCommand, ConsumeCommand, ConsumerGroupCommand, DebugCommand,
    DevCommand, DurabilityCommand, Exit, LinkCommand, LossCommand, MessageCommand, Out, OutputClosed, ProduceCommand,
    ProfileCommand, QuotaCommand, TopicCommand, TransactionCommand, UserCommand,
};
use duolog_types::{VERSION, quick_build_notice};

/// A message broker for Kafka and RocketMQ clients, with per-topic durability.
#[derive(Parser)]
#[command(
    name = "duolog",
    version = VERSION_TEXT.as_str(),
    about,
    after_help = "Examples:
  duolog dev
  duolog start --config node.toml
  duolog topic create payments --durability sync/async
  seq 1 1000 | duolog produce payments
  duolog consume payments --from-beginning --until-end
  duolog durability --watch
  duolog cluster health -b 10.0.0.1:8090
  duolog profile create prod -b 10.0.0.1:8090

Exit codes: 0 success, 1 failure, 64 usage error; `cluster health` has its own. docs/reference/cli.md describes every command."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs a node until SIGTERM or Ctrl-C.
    #[command(after_help = "Examples:
  duolog start --config node.toml
  DUOLOG_NODE_ID=2 DUOLOG_LISTEN_KAFKA=127.0.0.1:9292 duolog start --config node.toml
  RUST_LOG=debug duolog start --config node.toml
  duolog start --dev

Environment variables override the keys in the file: see docs/reference/config.md.")]
    Start {
        /// Path of the node's config file; see docs/reference/config.md. Without it, the environment sets every key.
        #[arg(long)]
        config: Option<PathBuf>,
        /// Run a single development node without TLS or authentication, with its data in ./duolog-data.
        #[arg(long, conflicts_with = "config")]
        dev: bool,
    },
    /// Runs a cluster on this machine, for development and tests: status, kill, restart, stop.
    Dev(DevCommand),
    /// Checks that the node on this machine serves clients.
    Ready(commands::ready::ReadyCommand),
    /// Topics: create, list, describe, alter, delete.
    #[command(subcommand)]
    Topic(TopicCommand),
    /// Produces the lines of standard input.
    Produce(ProduceCommand),
    /// Prints a topic's records.
    Consume(ConsumeCommand),
    /// Consumer groups: list, describe, seek, delete.
    #[command(subcommand)]
    Group(ConsumerGroupCommand),
    /// The cluster: status, health, members, recovery after an accepted loss.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Shows each topic's durability guarantee and the data currently at risk.
    Durability(DurabilityCommand),
    /// Reports of lost records: list, show, export, replay, dismiss.
    #[command(subcommand)]
    Loss(LossCommand),
    /// Single messages: query by id, key or value, trace, resend.
    #[command(subcommand)]
    Message(MessageCommand),
    /// Kafka transactions and RocketMQ half messages: list, describe, abort, commit.
    #[command(subcommand)]
    Transaction(TransactionCommand),
    /// Users and their credentials: create, list, describe, alter, delete.
    #[command(subcommand)]
    User(UserCommand),
    /// Access control lists (ACLs): create, list, delete.
    #[command(subcommand)]
    Acl(AclCommand),
    /// Client quotas: set, list, delete.
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Saved addresses and credentials of clusters: create, use, list, show, set, delete.
    #[command(subcommand)]
    Profile(ProfileCommand),
    /// Certificates for TLS: ca, node, user, check.
    #[command(subcommand)]
    Cert(CertCommand),
    /// Backups in the bucket: create, list, status, verify, delete, schedule, restore.
    Backup(duolog_cli::backup::Args),
    /// Links that copy a Kafka or Duolog cluster: create, alter, list, status, pause, resume, verify, promote, delete.
    #[command(subcommand)]
    Link(LinkCommand),
    /// Verifies a stopped node's data directory, or compares the replicas of a running cluster.
    Verify(commands::verify::VerifyCommand),
    /// Measures produce throughput and latency, with the four durability modes side by side.
    Bench(BenchCommand),
    /// Troubleshooting: bundle.
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Injects faults into a temporary cluster under load and checks the client history, or checks your own cluster.
    Chaos(commands::chaos::ChaosCommand),
    /// Configuration: doc, check.
    #[command(subcommand)]
    Config(commands::config::ConfigCommand),
    /// Prints the OpenAPI document of the HTTP API.
    #[command(after_help = "Examples:
  duolog openapi | jq '.paths | keys'")]
    Openapi,
    /// The child process that decodes records for a node or for `consume`.
    #[command(hide = true, name = duolog_schemas::COMMAND)]
    #[command(after_help = "Its parent starts it with a socket as standard input. It is not run by hand.

Examples:
  pgrep -af 'duolog decode-records'")]
    DecodeRecords,
    /// Prints a shell completion script.
    #[command(after_help = "Examples:
  source <(duolog completion bash)
  duolog completion zsh > \"${fpath[1]}/_duolog\"
  duolog completion fish > ~/.config/fish/completions/duolog.fish")]
    Completion {
        /// The shell.
        shell: Shell,
    },
}

/// The text of `--version`.
static VERSION_TEXT: LazyLock<String> = LazyLock::new(|| {
    quick_build_notice(VERSION).map_or_else(|| VERSION.to_owned(), |notice| format!("{VERSION}\n{notice}"))
});

/// The definition of all commands and flags.
#[must_use]
pub fn command() -> clap::Command {
    Cli::command()
}

/// Runs the command in the arguments of the process.
pub fn main() -> ExitCode {
    let command = match Cli::try_parse() {
        Ok(cli) => cli.command,
        Err(error) => return print_usage(&error),
    };
    match run(command) {
        Ok(exit) => exit.into(),
        // The reader closed the pipe.
        Err(error) if error.is::<OutputClosed>() => ExitCode::SUCCESS,
        Err(error) => report(&error, |text| duolog_cli::note!("{text}")).into(),
    }
}

/// Prints an error, and returns its exit code.
fn report(error: &anyhow::Error, print: fn(&str)) -> u8 {
    print(&format!("duolog: {error:#}\n"));
    if error.is::<config::Invalid>() { Exit::CONFIG } else { Exit::FAILURE }
}

fn run(command: Command) -> anyhow::Result<Exit> {
    if matches!(command, Command::Start { .. } | Command::Backup(_)) {
        node::private_files::make_private();
    }
    match command {
        Command::Start { config, dev } => {
            node::hangup::ignore();
            let loaded = if dev { config::Loaded::dev() } else { config::Loaded::read(config.as_deref()) };
            let result = loaded.map_err(|error| config::Invalid(error).into()).and_then(node::run);
            node::exit::now(result.map_or_else(|error| report(&error, node::logging::print_error), |()| 0))
        }
        Command::Dev(command) => command.run(),
        Command::Ready(command) => command.run(),
        Command::Topic(command) => command.run(),
        Command::Produce(command) => command.run(),
        Command::Consume(command) => command.run(),
        Command::Group(command) => command.run(),
        Command::Backup(args) => commands::backup::run(args),
        Command::Link(command) => command.run(),
        Command::Verify(command) => command.run(),
        Command::Cluster(command) => command.run(),
        Command::Durability(command) => command.run(),
        Command::Loss(command) => command.run(commands::loss::read_log),
        Command::Message(command) => command.run(),
        Command::Transaction(command) => command.run(),
        Command::User(command) => command.run(),
        Command::Acl(command) => command.run(),
        Command::Quota(command) => command.run(),
        Command::Profile(command) => command.run(),
        Command::Cert(command) => command.run(),
        Command::Bench(command) => command.run(),
        Command::Debug(command) => command.run(),
        Command::Chaos(command) => command.run(),
        Command::Config(command) => command.run(),
        Command::Openapi => print(duolog_http::openapi().as_bytes()),
        Command::DecodeRecords => Ok(duolog_schemas::serve().map(|()| Exit::Success)?),
        Command::Completion { shell } => completion(shell),
    }
}

/// Prints the help, the version or a usage error.
fn print_usage(error: &clap::Error) -> ExitCode {
    // The output may be closed.
    let _ = error.print();
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => ExitCode::SUCCESS,
        _ => ExitCode::from(Exit::USAGE),
    }
}

fn completion(shell: Shell) -> anyhow::Result<Exit> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "duolog", &mut script);
    print(&script)
}

fn print(text: &[u8]) -> anyhow::Result<Exit> {
    let mut out = Out::default();
    out.write(text)?;
    out.flush()?;
    Ok(Exit::Success)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_help_has_examples() {
        fn check(command: &clap::Command, path: &str) {
            let path = format!("{path} {}", command.get_name());
            let mut children = command.get_subcommands().peekable();
            if children.peek().is_none() {
                let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
                assert!(help.contains("Examples:"), "{path} has no examples");
            }
            children.for_each(|child| check(child, &path));
        }
        check(&Cli::command(), "");
    }
}
