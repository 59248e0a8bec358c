//! The files of `--commands`: a shell command for each action on a node. The presets are such files.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use duolog_checker::history::Fault;
use duolog_checker::text;
use serde::Deserialize;

use super::monitor::Node;

const PRESETS: [(&str, &str); 4] = [
    ("dev", include_str!("../../presets/dev.toml")),
    ("compose", include_str!("../../presets/compose.toml")),
    ("kubernetes", include_str!("../../presets/kubernetes.toml")),
    ("systemd", include_str!("../../presets/systemd.toml")),
];

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Commands {
    /// Shell code that precedes every command.
    pub functions: String,
    /// A harmless command that must succeed for every node before the run.
    pub check: Option<String>,
    /// The shell expands each value as between double quotes.
    pub variables: BTreeMap<String, String>,
    pub faults: BTreeMap<String, FaultCommands>,
    /// Environment variables that are the same for all nodes.
    #[serde(skip)]
    pub environment: Vec<(&'static str, String)>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FaultCommands {
    pub effect: Effect,
    pub inject: String,
    /// It also runs after a failed `inject`, and may run repeatedly.
    pub undo: String,
}

/// What a fault does to its node. It selects the required evidence and the allowed loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    Kill,
    Pause,
    /// A clean shutdown.
    Stop,
    PowerLoss,
    /// The other nodes cannot reach the node.
    Isolate,
}

impl Effect {
    pub fn fault(self) -> Fault {
        match self {
            Self::Kill => Fault::Kill,
            Self::Pause => Fault::Pause,
            Self::Stop => Fault::Stop,
            Self::PowerLoss => Fault::PowerLoss,
            Self::Isolate => Fault::CutOff,
        }
    }

    pub fn ends_process(self) -> bool {
        matches!(self, Self::Kill | Self::Stop | Self::PowerLoss)
    }
}

impl Commands {
    /// Merges presets and files, of which the later ones win. Applies `NAME=VALUE` settings, and keeps the `chosen` faults, or all.
    pub fn load(sources: &[String], settings: &[String], chosen: &[String]) -> Result<Self> {
        let mut all = Self::default();
        for source in sources {
            let next = Self::read(source).with_context(|| format!("--commands {source}"))?;
            all.functions = format!("{}\n{}", all.functions, next.functions);
            // A file must not turn off a preset's comparison of the cluster id.
            all.check =
                all.check.into_iter().chain(next.check).reduce(|first, second| format!("(:\n{first}\n)\n{second}"));
            all.variables.extend(next.variables);
            all.faults.extend(next.faults);
        }
        for setting in settings {
            let known = names(&all.variables);
            let found = setting.split_once('=').and_then(|(name, value)| Some((all.variables.get_mut(name)?, value)));
            let (variable, value) =
                found.with_context(|| format!("--set {setting}: expected NAME=VALUE; the variables are: {known}"))?;
            *variable = value.to_owned();
        }
        for name in chosen {
            ensure!(
                all.faults.contains_key(name),
                "--faults {name}: the faults of --commands are: {}",
                names(&all.faults)
            );
        }
        all.faults.retain(|name, _| chosen.is_empty() || chosen.contains(name));
        ensure!(sources.is_empty() || !all.faults.is_empty(), "--commands: expected a [faults.NAME] table, found none");
        Ok(all)
    }

    fn read(source: &str) -> Result<Self> {
        if let Some((_, text)) = PRESETS.iter().find(|(name, _)| *name == source) {
            return Ok(toml::from_str(text)?);
        }
        let presets = PRESETS.map(|(name, _)| name).join(", ");
        let text = std::fs::read_to_string(source).with_context(|| format!("expected {presets} or a file"))?;
        Ok(toml::from_str(&text)?)
    }

    /// The variables and the functions, as shell code.
    pub fn prelude(&self) -> String {
        let variables = self.variables.iter().map(|(name, value)| format!("export {name}=\"{value}\"\n"));
        variables.chain([self.functions.trim().to_owned()]).collect()
    }

    /// The shell that runs `script` for `node`. What the cluster has reported is passed as data, never as code.
    pub fn shell(&self, script: &str, node: &Node) -> Command {
        let mut shell = Command::new("sh");
        shell.arg("-ec").arg(format!("{}\n{script}", self.prelude())).envs(self.environment.iter().cloned());
        shell.env("NODE_ID", node.id.to_string()).env("NODE_HOST", &node.host).env("NODE_PORT", node.port.to_string());
        shell
    }
}

fn names<T>(map: &BTreeMap<String, T>) -> String {
    text::list(&Vec::from_iter(map.keys()), "none")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(sources: &[&str], settings: &[&str], chosen: &[&str]) -> Result<Commands> {
        let owned = |texts: &[&str]| Vec::from_iter(texts.iter().map(|text| text.to_string()));
        Commands::load(&owned(sources), &owned(settings), &owned(chosen))
    }

    #[test]
    fn every_preset_has_three_faults_in_valid_shell() {
        for (preset, _) in PRESETS {
            let commands = load(&[preset], &[], &[]).unwrap();
            assert_eq!(Vec::from_iter(commands.faults.keys()), ["kill", "pause", "restart"]);
            for script in commands.faults.values().flat_map(|fault| [&fault.inject, &fault.undo]).chain(&commands.check)
            {
                let script = format!("{}\n{script}", commands.prelude());
                assert!(Command::new("sh").args(["-nc", &script]).status().unwrap().success(), "{script}");
            }
        }
    }

    #[test]
    fn a_file_extends_a_preset() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "faults.freeze = { effect = 'pause', inject = 'unit freeze', undo = 'unit thaw' }")
            .unwrap();
        let settings = ["SSH=echo", "HOST=user$((NODE_ID + 1))@$NODE_HOST"];
        let commands = load(&["systemd", file.path().to_str().unwrap()], &settings, &["freeze", "kill"]).unwrap();
        assert_eq!(Vec::from_iter(commands.faults.keys()), ["freeze", "kill"]);
        let node = Node { id: 1, host: "b".to_owned(), port: 9092 };
        let output = commands.shell(&commands.faults["freeze"].inject, &node).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "user2@b sudo -n systemctl freeze duolog\n");
    }

    #[test]
    fn the_checks_of_all_files_must_succeed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let node = Node { id: 1, host: "b".to_owned(), port: 9092 };
        for (ssh, check, expected) in
            [("SSH=true", "true", true), ("SSH=false", "true", false), ("SSH=true", "false", false)]
        {
            std::fs::write(&file, format!("check = '{check}'")).unwrap();
            let commands = load(&["systemd", file.path().to_str().unwrap()], &[ssh], &[]).unwrap();
            let status = commands.shell(commands.check.as_deref().unwrap(), &node).status().unwrap();
            assert_eq!(status.success(), expected, "{ssh}, {check}");
        }
    }

    #[test]
    fn mistakes_are_rejected_with_the_choices() {
        for (result, expected) in [
            (load(&["docker"], &[], &[]), "dev, compose"),
            (load(&["dev"], &["DATADIR=x"], &[]), "DATA_DIR"),
            (load(&["dev"], &[], &["power"]), "kill, pause"),
            (load(&[], &[], &["kill"]), "--commands are: none"),
            (load(&["/dev/null"], &[], &[]), "[faults.NAME]"),
        ] {
            let error = format!("{:#}", result.unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }
}
