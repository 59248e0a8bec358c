//! The table of results: a row per step, the totals, and the deviations from the commit as footnotes.

use super::results::{Outcome, StepResult};

/// Each row has the name of a step, and its result if it has run. The text ends with a newline.
pub fn render(rows: &[(&str, Option<StepResult>)]) -> String {
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let mut lines = Vec::new();
    let mut footnotes = Vec::new();
    for (name, result) in rows {
        let Some(result) = result else {
            lines.push(format!("{name:<width$}  not run"));
            continue;
        };
        let notes = notes(result, &mut footnotes);
        lines.push(format!("{name:<width$}  {:<7}  {}{notes}", result.outcome.name(), duration(result.duration_s)));
        lines.extend(result.skips.iter().map(|skip| format!("    skipped: {skip}")));
    }
    lines.push(String::new());
    lines.push(totals(rows));
    lines.extend(footnotes.iter().enumerate().map(|(index, text)| format!("[{}] with {text}", index + 1)));
    lines.join("\n") + "\n"
}

/// The last column. Adds the new deviations to `footnotes`.
fn notes(result: &StepResult, footnotes: &mut Vec<String>) -> String {
    let mut text = String::new();
    for deviation in &result.deviations {
        let index = footnotes.iter().position(|known| known == deviation).unwrap_or(footnotes.len());
        if index == footnotes.len() {
            footnotes.push(deviation.clone());
        }
        text += &format!("  [{}]", index + 1);
    }
    if result.earlier_failures > 0 {
        text += &format!("  earlier failures: {}", result.earlier_failures);
    }
    text
}

fn totals(rows: &[(&str, Option<StepResult>)]) -> String {
    let results: Vec<&StepResult> = rows.iter().filter_map(|(_, result)| result.as_ref()).collect();
    let count = |outcome: Outcome| results.iter().filter(|result| result.outcome == outcome).count();
    format!(
        "{} passed, {} failed, {} skipped, {} not run, in {}",
        count(Outcome::Passed),
        count(Outcome::Failed),
        count(Outcome::Skipped),
        rows.len() - results.len(),
        duration(results.iter().map(|result| result.duration_s).sum())
    )
}

fn duration(seconds: u64) -> String {
    format!("{}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(outcome: Outcome, duration_s: u64, deviations: &[&str]) -> StepResult {
        let deviations = deviations.iter().copied().map(str::to_owned).collect();
        StepResult { outcome, duration_s, skips: Vec::new(), deviations, earlier_failures: 0 }
    }

    #[test]
    fn the_table_shows_skips_deviations_and_earlier_failures() {
        let text = render(&[
            ("sim", Some(StepResult { earlier_failures: 2, ..result(Outcome::Passed, 3600, &["changes"]) })),
            ("chaos", Some(result(Outcome::Failed, 61, &["changes", "a binary"]))),
            ("helm", Some(StepResult { skips: vec!["no root".to_owned()], ..result(Outcome::Skipped, 0, &[]) })),
            ("site", None),
        ]);
        let expected = [
            "sim    passed   1:00:00  [1]  earlier failures: 2",
            "chaos  FAILED   0:01:01  [1]  [2]",
            "helm   skipped  0:00:00",
            "    skipped: no root",
            "site   not run",
            "",
            "1 passed, 1 failed, 1 skipped, 1 not run, in 1:01:01",
            "[1] with changes",
            "[2] with a binary",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }
}
