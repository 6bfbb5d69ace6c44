//! Line plots as SVG, and the same figures as a table.

use plotters::prelude::*;
use std::error::Error;
use std::fmt::Write;
use std::path::Path;

const COLOURS: [RGBColor; 2] = [RGBColor(0x2b, 0x6c, 0xb0), RGBColor(0xdd, 0x84, 0x52)];

/// One sweep. Each point has a value for each series and measure.
pub(crate) struct Sweep {
    pub(crate) axis: &'static str,
    pub(crate) series: [&'static str; 2],
    pub(crate) measures: [&'static str; 3],
    pub(crate) points: Vec<(u64, [[f64; 3]; 2])>,
}

impl Sweep {
    pub(crate) fn table(&self) -> String {
        let heads = self.series.map(|series| self.measures.map(|measure| format!("{series}: {measure}")));
        let mut text = format!("| {} | {} |\n|{}\n", self.axis, heads.concat().join(" | "), "---|".repeat(7));
        for (x, values) in &self.points {
            let _ = writeln!(
                text,
                "| {x} | {} |",
                values.map(|of| of.map(|value| format!("{value:.1}"))).concat().join(" | ")
            );
        }
        text
    }

    /// Writes one panel for each measure. The points are evenly spaced, and each vertical axis starts at zero.
    pub(crate) fn plot(&self, path: &Path) -> Result<(), Box<dyn Error>> {
        let root = SVGBackend::new(path, (1020, 280)).into_drawing_area();
        root.fill(&WHITE)?;
        for (panel, area) in root.split_evenly((1, self.measures.len())).iter().enumerate() {
            let top = self.points.iter().flat_map(|(_, values)| values.map(|of| of[panel])).fold(1.0, f64::max);
            let mut chart = ChartBuilder::on(area)
                .caption(self.measures[panel], ("sans-serif", 16))
                .margin(12)
                .x_label_area_size(36)
                .y_label_area_size(48)
                .build_cartesian_2d(0..self.points.len() - 1, 0.0..top)?;
            let label = |at: &usize| self.points[*at].0.to_string();
            chart.configure_mesh().max_light_lines(0).x_label_formatter(&label).x_desc(self.axis).draw()?;
            for (series, colour) in COLOURS.into_iter().enumerate() {
                let points = self.points.iter().map(|(_, values)| values[series][panel]).enumerate();
                let line = chart.draw_series(LineSeries::new(points, colour.stroke_width(2)))?;
                line.label(self.series[series]).legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], colour));
            }
            chart.configure_series_labels().position(SeriesLabelPosition::LowerRight).draw()?;
        }
        Ok(root.present()?)
    }
}
