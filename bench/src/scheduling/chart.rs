//! Draws a panel for each figure, with a bar for each policy.

use super::Figures;
use anyhow::Result;
use plotters::prelude::*;
use std::path::Path;

const PANEL_HEIGHT: u32 = 84;
const BAR_START: i32 = 90;
const LONGEST_BAR: f64 = 440.0;

pub(super) fn draw(figures: &Figures, path: &Path) -> Result<()> {
    let page =
        SVGBackend::new(path, (620, PANEL_HEIGHT * figures.len() as u32)).into_drawing_area();
    page.fill(&WHITE)?;
    for (panel, (name, values)) in page.split_evenly((figures.len(), 1)).iter().zip(figures) {
        let write = |text: &str, at| panel.draw_text(text, &("sans-serif", 16).into(), at);
        write(name, (10, 8))?;
        let highest = values.values().copied().fold(f64::MIN_POSITIVE, f64::max);
        for ((policy, value), top) in values.iter().zip((30..).step_by(22)) {
            let end = BAR_START + (value / highest * LONGEST_BAR) as i32;
            let color = if *policy == "Tepui" {
                RGBColor(31, 119, 180)
            } else {
                RGBColor(160, 160, 160)
            };
            panel.draw(&Rectangle::new(
                [(BAR_START, top), (end, top + 16)],
                color.filled(),
            ))?;
            write(policy, (10, top + 2))?;
            write(&format!("{value:.1}"), (end + 8, top + 2))?;
        }
    }
    Ok(page.present()?)
}
