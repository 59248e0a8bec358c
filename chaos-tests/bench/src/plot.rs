//! The plot of the table as SVG: two panels with bars of Duolog's ratios to the peer.
//!
//! The plot has a white background of its own, so it is legible on light and dark pages.

use anyhow::{Result, ensure};

use super::report::Report;
use super::table::{RATE, ROWS};

/// Lengths in pixels.
const WIDTH: usize = 896;
const TOP: usize = 96;
const ROW_HEIGHT: usize = 26;
const BAR_WIDTH_MAX: f64 = 230.0;

/// The left edge, the title and the colour of each panel.
const PANELS: [(f64, &str, &str); 2] =
    [(292.0, "Rate (more is better)", "#0969da"), (592.0, "Broker CPU (less is better)", "#bc4c00")];

/// Fails if the report has no case of the table.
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
    let height = bottom + 34;
    let mut elements = vec![
        format!(
            r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" font-family="Helvetica, Arial, sans-serif" font-size="14" fill="#1f2328">"##
        ),
        format!(r##"<rect width="{WIDTH}" height="{height}" rx="8" fill="#ffffff"/>"##),
        text(20.0, 30, r#"font-size="17" font-weight="bold""#, "Duolog relative to Kafka, NATS and RocketMQ"),
        text(
            20.0,
            51,
            "",
            "Three nodes each. Duolog and NATS flush; Kafka and RocketMQ do not. CPU is per record, except when idle.",
        ),
    ];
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

fn text(x: f64, y: usize, attributes: &str, content: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y}" {attributes}>{content}</text>"#)
}
