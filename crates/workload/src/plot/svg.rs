//! Draws a figure as SVG, with `plotters`.
//!
//! The HTML page hides single curves, and the library cannot group shapes. So each curve and each entry of the legend is a
//! picture of its own, laid over that of the axes.

use plotters::coord::Shift;
use plotters::prelude::*;

use crate::plot::figure::{Curve, CurveStyle, Figure, Line, Panel, Point};
use crate::plot::ruler::Ruler;

const WIDTH: i32 = 960;
const MARGIN: i32 = 28;
const ROW_HEIGHT: i32 = 20;
/// The width of a letter in the widest usual font. The viewer's font is not known.
const LETTER_WIDTH: i32 = 7;
/// The width of the line in an entry of the legend, with the gap before the name.
const KEY_SAMPLE: i32 = 36;
/// Panel heights for figures with one, two, three, and four or more panels.
const PANEL_HEIGHTS: [i32; 4] = [500, 330, 270, 240];

/// The colour-blind-safe Okabe-Ito palette, without the yellow, which is hard to see on white.
const COLOURS: [u32; 7] = [0x0072b2, 0xd55e00, 0x009e73, 0xcc79a7, 0xe69f00, 0x56b4e9, 0x3c4650];
const GRID: RGBColor = RGBColor(0xe4, 0xe7, 0xeb);
const SHADE: RGBColor = RGBColor(0xf3, 0xf5, 0xf7);

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Chart<'a> = ChartContext<'a, SVGBackend<'a>, Cartesian2d<Ruler, Ruler>>;
type Drawn<T = ()> = Result<T, DrawingAreaErrorKind<std::io::Error>>;

/// A tooltip's target: the index of the curve, the pixel, and the texts of the x and y values.
pub(crate) type Spot = (usize, i32, i32, String, String);

/// Renders the SVG document.
pub(crate) fn document(figure: &Figure) -> String {
    draw(figure).0
}

/// Returns the document, and the spots of each panel.
pub(crate) fn draw(figure: &Figure) -> (String, Vec<Vec<Spot>>) {
    let page = Page::new(figure);
    let mut spots = vec![Vec::new(); figure.panels.len()];
    let mut layers = page.layer(|root| page.draw_axes(root));
    for index in 0..figure.curves.len() {
        let key = page.layer(|root| page.draw_key(root, index));
        let curve = page.layer(|root| page.draw_curve(root, index, &mut spots));
        layers += &format!("<g data-key=\"{index}\">{key}</g>\n<g data-curve=\"{index}\">{curve}</g>\n");
    }
    let size = format!(r#"width="{WIDTH}" height="{0}" viewBox="0 0 {WIDTH} {0}""#, page.height);
    let title = escaped(&figure.title);
    let head = format!(r#"<svg xmlns="http://www.w3.org/2000/svg" {size} role="img" aria-label="{title}">"#);
    (format!("{head}\n{layers}</svg>\n"), spots)
}

pub(crate) fn colour(curve: &Curve) -> RGBColor {
    let [_, red, green, blue] = COLOURS[curve.palette_index % COLOURS.len()].to_be_bytes();
    RGBColor(red, green, blue)
}

/// Escapes text for an element or an attribute.
pub(crate) fn escaped(text: &str) -> String {
    printable(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// XML has no way to write most control characters.
fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

fn font(size: i32) -> FontDesc<'static> {
    ("sans-serif", size).into_font()
}

fn write(root: &Area<'_>, text: &str, at: (i32, i32), font: FontDesc<'_>) -> Drawn {
    root.draw(&Text::new(printable(text), at, font))
}

/// Breaks `text` at spaces into lines that fit the page.
fn wrapped(text: &str) -> Vec<String> {
    let letters_max = ((WIDTH - 2 * MARGIN) / LETTER_WIDTH) as usize;
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < letters_max => *line += &format!(" {word}"),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// From the top: the title, the subtitle, the legend, the panels and the note.
struct Page<'a> {
    figure: &'a Figure,
    subtitle: Vec<String>,
    key_width: i32,
    keys_in_a_row: i32,
    panels_top: i32,
    panel_height: i32,
    height: i32,
}

impl<'a> Page<'a> {
    fn new(figure: &'a Figure) -> Self {
        let subtitle = wrapped(&figure.subtitle);
        let longest_name = figure.curves.iter().map(|curve| curve.name.chars().count()).max().unwrap_or(0);
        let key_width = KEY_SAMPLE + LETTER_WIDTH * (longest_name as i32 + 3);
        let keys_in_a_row = ((WIDTH - 2 * MARGIN) / key_width).max(1);
        let rows = subtitle.len() + figure.curves.len().div_ceil(keys_in_a_row as usize);
        let panels_top = Self::row_top(rows as i32);
        let panel_height = PANEL_HEIGHTS[figure.panels.len().clamp(1, PANEL_HEIGHTS.len()) - 1];
        let height = panels_top + panel_height * figure.panels.len() as i32 + ROW_HEIGHT;
        Self { figure, subtitle, key_width, keys_in_a_row, panels_top, panel_height, height }
    }

    /// The top of a row of text below the title.
    fn row_top(row: i32) -> i32 {
        48 + row * ROW_HEIGHT
    }

    fn layer(&self, draw: impl FnOnce(&Area<'_>) -> Drawn) -> String {
        let mut svg = String::new();
        let root = SVGBackend::with_string(&mut svg, (WIDTH as u32, self.height as u32)).into_drawing_area();
        draw(&root).and_then(|()| root.present()).expect("writing to a string cannot fail");
        drop(root);
        svg
    }

    fn panel_top(&self, index: usize) -> i32 {
        self.panels_top + self.panel_height * index as i32
    }

    /// The coordinates of a panel, which are the same in every layer.
    fn chart<'b>(&self, root: &Area<'b>, index: usize) -> Drawn<Chart<'b>> {
        let Figure { x, panels, curves, .. } = self.figure;
        let all_points = panels.iter().flat_map(|panel| &panel.lines).flat_map(|line| &line.points);
        let shown = panels[index].lines.iter().flat_map(|line| {
            let has_spans = curves[line.curve].style != CurveStyle::Plain;
            line.points.iter().flat_map(move |point| if has_spans { [point.low, point.high] } else { [point.y; 2] })
        });
        let area = root.clone().shrink((0, self.panel_top(index)), (WIDTH, self.panel_height));
        ChartBuilder::on(&area)
            .margin_top(36)
            .margin_right(MARGIN + 8)
            .x_label_area_size(46)
            .y_label_area_size(84)
            .build_cartesian_2d(Ruler::new(x, all_points.map(|point| point.x)), Ruler::new(&panels[index].y, shown))
    }

    fn draw_axes(&self, root: &Area<'_>) -> Drawn {
        let figure = self.figure;
        root.fill(&WHITE)?;
        write(root, &figure.title, (MARGIN, 18), font(25).style(FontStyle::Bold))?;
        for (row, line) in (0..).zip(&self.subtitle) {
            write(root, line, (MARGIN, Self::row_top(row)), font(15))?;
        }
        for (index, Panel { y, remark, .. }) in figure.panels.iter().enumerate() {
            let top = self.panel_top(index) + 12;
            write(root, &y.label, (MARGIN, top), font(16).style(FontStyle::Bold))?;
            write(root, remark, (WIDTH - MARGIN - LETTER_WIDTH * remark.chars().count() as i32, top), font(15))?;
            let mut chart = self.chart(root, index)?;
            let (across, up) = (*chart.as_coord_spec().x_spec(), *chart.as_coord_spec().y_spec());
            if let Some((from, to, name)) = figure.shade {
                let corners = [(from, up.range().start), (to, up.range().end)];
                chart.draw_series([Rectangle::new(corners, SHADE.filled())])?;
                chart.draw_series([EmptyElement::at(corners[0]) + Text::new(name, (6, -18), font(14))])?;
            }
            let is_last = index + 1 == figure.panels.len();
            chart
                .configure_mesh()
                .disable_x_mesh()
                .max_light_lines(0)
                .bold_line_style(GRID)
                .label_style(font(15))
                .y_labels(self.panel_height as usize / 36)
                .x_label_formatter(&|value| across.tick_text(*value))
                .y_label_formatter(&|value| up.tick_text(*value))
                .x_desc(if is_last { &figure.x.label } else { "" })
                .draw()?;
        }
        write(root, &figure.note, (MARGIN, self.height - ROW_HEIGHT), font(14))
    }

    fn draw_key(&self, root: &Area<'_>, index: usize) -> Drawn {
        let curve = &self.figure.curves[index];
        let left = MARGIN + index as i32 % self.keys_in_a_row * self.key_width;
        let top = Self::row_top(self.subtitle.len() as i32 + index as i32 / self.keys_in_a_row);
        let (right, middle) = (left + KEY_SAMPLE - 8, top + 5);
        if curve.style == CurveStyle::Band {
            root.draw(&Rectangle::new([(left, middle - 6), (right, middle + 6)], band_style(curve)))?;
        } else {
            draw_line(root, curve, vec![(left, middle), (right, middle)])?;
        }
        if curve.style == CurveStyle::Marked {
            draw_mark(root, curve, ((left + right) / 2, middle))?;
        }
        write(root, &curve.name, (left + KEY_SAMPLE, top), font(15))
    }

    fn draw_curve(&self, root: &Area<'_>, index: usize, spots: &mut [Vec<Spot>]) -> Drawn {
        let curve = &self.figure.curves[index];
        for (at, panel) in self.figure.panels.iter().enumerate() {
            let chart = self.chart(root, at)?;
            let pixel = |point: &Point, y: f64| chart.backend_coord(&(point.x, y));
            for Line { points, .. } in panel.lines.iter().filter(|line| line.curve == index) {
                if curve.style == CurveStyle::Band {
                    let upper = points.iter().map(|point| pixel(point, point.high));
                    let lower = points.iter().rev().map(|point| pixel(point, point.low));
                    root.draw(&Polygon::new(Vec::from_iter(upper.chain(lower)), band_style(curve)))?;
                    continue;
                }
                draw_line(root, curve, points.iter().map(|point| pixel(point, point.y)).collect())?;
                for point in points {
                    let (x, y) = pixel(point, point.y);
                    spots[at].push((index, x, y, self.figure.x.value_text(point.x), panel.y.value_text(point.y)));
                    if curve.style != CurveStyle::Marked {
                        continue;
                    }
                    if point.has_span() {
                        let (low, high) = (pixel(point, point.low).1, pixel(point, point.high).1);
                        root.draw(&ErrorBar::new_vertical(x, low, y, high, colour(curve), 8))?;
                    }
                    draw_mark(root, curve, (x, y))?;
                }
            }
        }
        Ok(())
    }
}

fn band_style(curve: &Curve) -> ShapeStyle {
    colour(curve).mix(0.18).filled()
}

/// Dashes tell lines apart once the colours repeat.
fn draw_line(root: &Area<'_>, curve: &Curve, pixels: Vec<(i32, i32)>) -> Drawn {
    let style = colour(curve).stroke_width(2);
    match curve.palette_index / COLOURS.len() % 3 {
        0 => root.draw(&PathElement::new(pixels, style)),
        1 => root.draw(&plotters::element::DashedPathElement::new(pixels, 7, 4, style)),
        _ => root.draw(&plotters::element::DashedPathElement::new(pixels, 2, 4, style)),
    }
}

fn draw_mark(root: &Area<'_>, curve: &Curve, (x, y): (i32, i32)) -> Drawn {
    let style = colour(curve).filled();
    match curve.palette_index % 4 {
        0 => root.draw(&Circle::new((x, y), 4, style)),
        1 => root.draw(&Rectangle::new([(x - 4, y - 4), (x + 4, y + 4)], style)),
        2 => root.draw(&TriangleMarker::new((x, y), 6, style)),
        _ => root.draw(&Cross::new((x, y), 4, style.stroke_width(2))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_carry_markup() {
        assert_eq!(escaped("a<b>&\"c\"\u{1}"), "a&lt;b&gt;&amp;&quot;c&quot; ");
    }

    #[test]
    fn long_texts_are_cut_at_spaces() {
        let lines = wrapped(&"seven77 ".repeat(20));
        assert_eq!(Vec::from_iter(lines.iter().map(|line| line.split(' ').count())), [16, 4]);
        assert!(wrapped("").is_empty());
    }
}
