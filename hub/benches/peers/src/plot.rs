//! Draws an SVG chart of the table rows that compare this build with other libraries or an earlier commit.

use plotters::prelude::*;

use crate::Result;
use crate::table::Row;

/// Draws the factor by which each result is better than its baseline, and the range of that factor across the repeated
/// runs.
pub fn draw(rows: &[Row], file: &str) -> Result<()> {
    let bar = |row: &Row| {
        let comparison = row.comparison.as_ref().filter(|comparison| comparison.is_peer)?;
        let factors = comparison.ratios.map(|ratio| if row.is_rate() { ratio } else { 1.0 / ratio });
        Some((format!("{}, beside {}", row.label, comparison.label), factors))
    };
    let bars: Vec<(String, [f64; 3])> = rows.iter().rev().filter_map(bar).collect();
    let most = bars.iter().flat_map(|(_, factors)| *factors).fold(2.0, f64::max) * 1.05;
    let count = i32::try_from(bars.len())?;

    let area = SVGBackend::new(file, (860, 70 + 24 * count.unsigned_abs())).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area);
    let mut chart = chart
        .margin(10)
        .x_label_area_size(45)
        .y_label_area_size(340)
        .build_cartesian_2d(0.0..most, -1..count)?;
    let label = |at: &i32| {
        usize::try_from(*at)
            .ok()
            .and_then(|at| bars.get(at))
            .map_or(String::new(), |bar| bar.0.clone())
    };
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .label_style(("sans-serif", 16))
        .y_labels(bars.len() + 2)
        .y_label_formatter(&label)
        .x_desc("times as good: the medians, and the spread of the turns")
        .draw()?;
    chart.draw_series(LineSeries::new([(1.0, -1), (1.0, count)], BLACK))?;
    let style = RGBColor(0, 90, 170).filled().stroke_width(2);
    chart.draw_series(
        (0..)
            .zip(&bars)
            .map(|(at, (_, [a, b, c]))| ErrorBar::new_horizontal(at, *a, *b, *c, style, 9)),
    )?;
    Ok(area.present()?)
}
