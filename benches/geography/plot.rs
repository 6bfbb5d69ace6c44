//! Line plots as SVG, and the same figures as a table.

use std::fmt::Write;

const COLOURS: [&str; 2] = ["#2b6cb0", "#dd8452"];
const WIDTH: usize = 260;
const HEIGHT: f64 = 150.0;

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

    /// One panel for each measure. The points are evenly spaced, and each vertical axis starts at zero.
    pub(crate) fn svg(&self) -> String {
        let size = format!(r#"width="{}" height="250""#, 3 * (WIDTH + 60));
        let mut svg = format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12"><rect {size} fill="white"/>"#
        );
        let text =
            |x: usize, y: f64, style: &str, text: &str| format!("\n<text x=\"{x}\" y=\"{y:.0}\" {style}>{text}</text>");
        for (panel, measure) in self.measures.iter().enumerate() {
            let (left, bottom, centred) = (45 + panel * (WIDTH + 60), 30.0 + HEIGHT, r#"text-anchor="middle""#);
            let top = self.points.iter().flat_map(|(_, of)| of.map(|of| of[panel])).fold(1.0, f64::max).ceil();
            let x = |at: usize| left + at * WIDTH / (self.points.len() - 1);
            svg += &text(left, 16.0, r#"font-weight="bold""#, measure);
            svg += &text(left + WIDTH / 2, bottom + 34.0, centred, self.axis);
            for share in [0.0, 0.5, 1.0] {
                let y = bottom - share * HEIGHT;
                svg += &text(left - 6, y + 4.0, r#"text-anchor="end""#, &format!("{}", top * share));
                let _ = write!(svg, r##"<path d="M{left} {y}h{WIDTH}" stroke="#ddd"/>"##);
            }
            svg.extend(
                self.points
                    .iter()
                    .enumerate()
                    .map(|(at, (label, _))| text(x(at), bottom + 16.0, centred, &label.to_string())),
            );
            for (series, colour) in COLOURS.iter().enumerate() {
                let point = |(at, (_, of)): (usize, &(u64, [[f64; 3]; 2]))| {
                    format!("{},{:.1} ", x(at), bottom - of[series][panel] / top * HEIGHT)
                };
                let points = String::from_iter(self.points.iter().enumerate().map(point));
                let _ = write!(svg, r#"<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="2"/>"#);
            }
        }
        for (at, (series, colour)) in self.series.iter().zip(COLOURS).enumerate() {
            svg += &text(45 + at * 160, 240.0, &format!(r#"fill="{colour}" font-weight="bold""#), series);
        }
        svg + "\n</svg>\n"
    }
}
