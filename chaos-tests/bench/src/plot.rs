//! The SVG plots of the table and of the durability modes. Each has two panels of bars.
//!
//! A plot has a white background of its own, so it is legible on light and dark pages.

use anyhow::{Context, Result, ensure};

use super::figures::rounded;
use super::report::{DUOLOG, Report};
use super::table::{ENVIRONMENTS, MODES, RATE, ROWS};

/// Lengths in pixels.
const WIDTH: usize = 896;
const TOP: usize = 96;
const ROW_HEIGHT: usize = 26;
const BAR_WIDTH_MAX: f64 = 230.0;

/// The left edge, the title and the colour of each panel.
const PANELS: [(f64, &str, &str); 2] =
    [(292.0, "Rate (more is better)", "#0969da"), (592.0, "Broker CPU (less is better)", "#bc4c00")];

/// The title, the load and the figure of each panel of the modes.
const MODE_PANELS: [(&str, &str, &str); 2] =
    [("1 producer: median latency in ms", "calls-1", "p50_ms"), ("64 producers: records/s", "calls-64", RATE)];
/// In the order of [`MODES`]. The hue is the replication, and an asynchronous flush is lighter.
const MODE_COLOURS: [&str; 4] = ["#0969da", "#54aeff", "#bc4c00", "#fb8f44"];
const MODE_HEIGHT: usize = 19;
const ENVIRONMENT_HEIGHT: usize = MODES.len() * MODE_HEIGHT + 14;

/// Draws Duolog's ratios to the peers. Fails if the report has no case of the table.
pub fn draw(report: &Report) -> Result<String> {
    let rows: Vec<(&str, [Option<f64>; 2])> = ROWS
        .iter()
        .filter_map(|row| {
            let ratio = |figure: &str| row.medians(report, figure).map(|(ours, theirs)| ours / theirs);
            Some((row.label, [ratio(RATE).filter(|_| row.speed.0 == RATE), ratio(row.cpu?.0)]))
        })
        .filter(|(_, ratios)| ratios.iter().any(Option::is_some))
        .collect();
    ensure!(!rows.is_empty(), "there is nothing to plot: the results have no case of the table");
    let bottom = TOP + rows.len() * ROW_HEIGHT;
    let mut elements = header(
        bottom + 34,
        "Duolog relative to Kafka, NATS and RocketMQ",
        "Three nodes each. Duolog and NATS flush; Kafka and RocketMQ do not. CPU is per record, except when idle.",
    );
    elements.extend((0..).zip(&rows).map(|(index, (label, _))| text(20.0, TOP + index * ROW_HEIGHT + 20, "", label)));
    for (panel, (left, title, colour)) in PANELS.into_iter().enumerate() {
        let ratios = rows.iter().enumerate().filter_map(|(index, (_, ratios))| Some((index, ratios[panel]?)));
        let scale = BAR_WIDTH_MAX / ratios.clone().map(|(_, ratio)| ratio).fold(1.0, f64::max);
        let parity = left + scale;
        elements.push(text(left, TOP - 10, r#"font-weight="bold""#, title));
        for (index, ratio) in ratios {
            let (y, width) = (TOP + index * ROW_HEIGHT + 5, ratio * scale);
            elements.push(format!(r#"<rect x="{left}" y="{y}" width="{width:.1}" height="20" fill="{colour}"/>"#));
            // The number must not cross the line of the peer.
            let end = left + width;
            let x = if (parity - 52.0..parity).contains(&end) { parity } else { end };
            elements.push(text(x + 6.0, y + 15, "", &format!("{ratio:.2} ×")));
        }
        elements.push(format!(r##"<path d="M{parity:.1} {TOP}V{bottom}" stroke="#1f2328" stroke-dasharray="4 3"/>"##));
        elements.push(text(parity, bottom + 17, r#"text-anchor="middle""#, "peer = 1"));
    }
    Ok(elements.join("\n") + "\n</svg>\n")
}

/// Draws a group of bars per environment, with one scale per panel. Fails if the report lacks a case.
pub fn draw_modes(report: &Report) -> Result<String> {
    let mut elements = header(
        TOP + ENVIRONMENTS.len() * ENVIRONMENT_HEIGHT + 8,
        "Latency and rate of the durability modes",
        "Three nodes on one machine. Each producer has one record of 1 KiB in flight. A flush of the slow disk takes 4 ms.",
    );
    let labels_right = PANELS[0].0 - 14.0;
    elements.push(text(labels_right, TOP - 10, r#"font-weight="bold" text-anchor="end""#, "replication/flush"));
    let mut rows = Vec::new();
    for (group, environment) in ENVIRONMENTS.into_iter().enumerate() {
        let top = TOP + group * ENVIRONMENT_HEIGHT;
        elements.push(format!(r##"<path d="M20 {top}H{}" stroke="#d1d9e0"/>"##, WIDTH - 20));
        elements.push(text(20.0, top + 40, r#"font-weight="bold""#, &format!("{} disk", environment.disk())));
        elements.push(text(20.0, top + 59, "", &format!("{} ms round trip", environment.round_trip_ms)));
        for (index, mode) in MODES.into_iter().enumerate() {
            let y = top + 9 + index * MODE_HEIGHT;
            elements.push(text(labels_right, y + 12, r#"text-anchor="end""#, &mode.replace('-', "/")));
            rows.push((environment, mode, y, MODE_COLOURS[index]));
        }
    }
    for ((left, ..), (title, load, figure)) in PANELS.into_iter().zip(MODE_PANELS) {
        let median = |case: String| {
            report.median(&case, DUOLOG, figure).with_context(|| format!("the results lack {case}: run --case modes"))
        };
        let cases = rows.iter().map(|&(environment, mode, ..)| environment.case(load, mode));
        let values = cases.map(median).collect::<Result<Vec<f64>>>()?;
        let scale = BAR_WIDTH_MAX / values.iter().copied().fold(0.0, f64::max);
        elements.push(text(left, TOP - 10, r#"font-weight="bold""#, title));
        for (&(.., y, colour), value) in rows.iter().zip(values) {
            let width = value * scale;
            elements.push(format!(r#"<rect x="{left}" y="{y}" width="{width:.1}" height="15" fill="{colour}"/>"#));
            elements.push(text(left + width + 6.0, y + 12, "", &rounded(value)));
        }
    }
    Ok(elements.join("\n") + "\n</svg>\n")
}

/// The opening tag, the background and the titles.
fn header(height: usize, title: &str, subtitle: &str) -> Vec<String> {
    vec![
        format!(
            r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" font-family="Helvetica, Arial, sans-serif" font-size="14" fill="#1f2328">"##
        ),
        format!(r##"<rect width="{WIDTH}" height="{height}" rx="8" fill="#ffffff"/>"##),
        text(20.0, 30, r#"font-size="17" font-weight="bold""#, title),
        text(20.0, 51, "", subtitle),
    ]
}

fn text(x: f64, y: usize, attributes: &str, content: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y}" {attributes}>{content}</text>"#)
}
