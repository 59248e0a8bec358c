//! The results of one run.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// Finite values by name. A name ends with the unit. What was not measured is absent.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Figures(BTreeMap<String, f64>);

impl Figures {
    /// Parses the words `NAME=VALUE` of a line and ignores other words.
    pub fn parse(line: &str) -> Result<Figures> {
        let mut figures = Figures::default();
        for (name, value) in line.split_whitespace().filter_map(|word| word.split_once('=')) {
            figures.insert(name, value.parse().with_context(|| format!("{name} is not a number in: {line}"))?);
        }
        Ok(figures)
    }

    /// Returns the median of each figure, or the mean of the middle two.
    pub fn medians(runs: &[Figures]) -> Figures {
        let mut medians = Figures::default();
        for name in runs.iter().flat_map(Figures::names) {
            let mut values: Vec<f64> = runs.iter().filter_map(|run| run.get(name)).collect();
            values.sort_by(f64::total_cmp);
            medians.insert(name, f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2]));
        }
        medians
    }

    /// Ignores a value that is not finite, such as a quotient by 0.
    pub fn insert(&mut self, name: &str, value: f64) {
        if value.is_finite() {
            self.0.insert(name.to_owned(), value);
        }
    }

    pub fn get(&self, name: &str) -> Option<f64> {
        self.0.get(name).copied()
    }

    pub fn require(&self, name: &str) -> Result<f64> {
        self.get(name).with_context(|| format!("no {name} in: {self}"))
    }

    /// Adds the named figures of another run as `NAME_LABEL`, and the ratios to them as `NAME_to_LABEL`.
    pub fn relative_to(mut self, other: &Figures, label: &str, names: &[&str]) -> Result<Figures> {
        for name in names {
            let (value, base) = (self.require(name)?, other.require(name)?);
            self.insert(&format!("{name}_{label}"), base);
            self.insert(&format!("{name}_to_{label}"), value / base);
        }
        Ok(self)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

impl<const N: usize> From<[(&str, f64); N]> for Figures {
    fn from(values: [(&str, f64); N]) -> Figures {
        let mut figures = Figures::default();
        for (name, value) in values {
            figures.insert(name, value);
        }
        figures
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let words: Vec<String> = self.0.iter().map(|(name, value)| format!("{name}={}", rounded(*value))).collect();
        formatter.write_str(&words.join(" "))
    }
}

/// Formats a value with two decimals below 10, one below 100, and none above.
pub fn rounded(value: f64) -> String {
    let decimals = usize::from(value < 10.0) + usize::from(value < 100.0);
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::Figures;

    #[test]
    fn medians_use_only_the_runs_that_have_a_figure() {
        let runs = ["RESULT a=3 b=4", "RESULT a=1 b=1 c=NaN", "RESULT a=2.5 c=inf"];
        let runs = runs.map(|line| Figures::parse(line).expect("numbers"));
        assert_eq!(Figures::medians(&runs).to_string(), "a=2.50 b=2.50");
        assert!(Figures::parse("RESULT a=b").is_err());
    }
}
