//! The surface on which all figures are drawn: plotters with our fonts and colours, and SVG as the result.
//!
//! Lengths are pixels. See docs/internals/decisions/0048-figures.md for the choice of the libraries.

use std::fmt::Debug;
use std::sync::LazyLock;

use plotters::backend::SVGBackend;
use plotters::chart::ChartBuilder;
use plotters::coord::Shift;
use plotters::drawing::{DrawingArea, IntoDrawingArea as _};
use plotters::element::{Circle, PathElement, Polygon, Rectangle};
use plotters::style::text_anchor::{HPos, Pos, VPos};
use plotters::style::{
    Color as _, FontDesc, FontFamily, FontStyle, RGBColor, ShapeStyle, TextStyle,
};
use ttf_parser::{Face, GlyphId};

use super::axis::Ruler;
use super::page::escape;

/// The coordinates of plotters are integers, so it draws in units of this fraction of a pixel.
pub(crate) const UNITS_PER_PIXEL: f64 = 10.0;
/// The size of all text, and the height of a line of it.
const FONT_SIZE: f64 = 13.0;
pub(crate) const LINE: f64 = 17.0;
/// The factor by which plotters divides a font size when it writes SVG.
const FONT_SIZE_DIVISOR: f64 = 1.24;
/// The fonts for viewers of SVG. None is wider than the font with which the text is measured.
const FAMILIES: &str = "Helvetica,Arial,'Liberation Sans','DejaVu Sans Condensed',sans-serif";
/// The empty border around a figure.
pub(crate) const MARGIN: f64 = 2.0;
/// A word with more bytes may continue in the next line.
const LONGEST_WORD: usize = 24;
/// The length of a tick mark, and the height of the marks with their labels.
const TICK: f64 = 3.0;
pub(crate) const TICK_LABELS: f64 = 22.0;

/// A position from the top left corner.
pub(crate) type Point = (f64, f64);

/// The CSS variable of a colour, its value on white paper, and its value on a dark page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Colour(&'static str, u32, u32);

pub(crate) const PAPER: Colour = Colour("paper", 0xffffff, 0x14181d);
pub(crate) const INK: Colour = Colour("ink", 0x1b1f24, 0xe6e9ed);
pub(crate) const SOFT: Colour = Colour("soft", 0x5b6570, 0x9aa5b1);
pub(crate) const GRID: Colour = Colour("grid", 0xe4e8ec, 0x2a3038);
pub(crate) const RULE: Colour = Colour("rule", 0xaab3bd, 0x55606c);
/// The colours of the periods in a timeline. Text is legible on them, and the first four differ in greyscale.
pub(crate) const IDLE: Colour = Colour("idle", 0xe6eaee, 0x333b45);
pub(crate) const NORMAL: Colour = Colour("normal", 0xb0d5f1, 0x24618c);
pub(crate) const WARNING: Colour = Colour("warning", 0xe3b846, 0x80661a);
pub(crate) const GOOD: Colour = Colour("good", 0x4fb68f, 0x1b7053);
pub(crate) const BAD: Colour = Colour("bad", 0xf2a07b, 0xa8481c);
/// The colours of series. Colour-blind readers can distinguish the first eight.
pub(crate) const PALETTE: [Colour; 12] = [
    Colour("c0", 0x0072b2, 0x4db2ee),
    Colour("c1", 0xd55e00, 0xff9248),
    Colour("c2", 0x009e73, 0x35cf9f),
    Colour("c3", 0xb8478f, 0xee8fcb),
    Colour("c4", 0x8a6d00, 0xe0c341),
    Colour("c5", 0x56789a, 0x9fc1e3),
    Colour("c6", 0x6b4fbb, 0xb3a0ff),
    Colour("c7", 0x4d4d4d, 0xc9c9c9),
    Colour("c8", 0xe09a00, 0xffc966),
    Colour("c9", 0x3fa9e0, 0x9be0f7),
    Colour("c10", 0xa50f2d, 0xff6b7d),
    Colour("c11", 0x74a512, 0xaadb4f),
];

impl Colour {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        [PAPER, INK, SOFT, GRID, RULE]
            .into_iter()
            .chain([IDLE, NORMAL, WARNING, GOOD, BAD])
            .chain(PALETTE)
    }

    pub(crate) fn variable(self) -> &'static str {
        self.0
    }

    /// The colour as plotters writes it.
    pub(crate) fn hex(self) -> String {
        format!("#{:06X}", self.1)
    }

    pub(crate) fn dark_hex(self) -> String {
        format!("#{:06x}", self.2)
    }

    fn rgb(self) -> RGBColor {
        let [_, red, green, blue] = self.1.to_be_bytes();
        RGBColor(red, green, blue)
    }

    fn stroke(self, width: f64) -> ShapeStyle {
        self.rgb().stroke_width(units(width).unsigned_abs())
    }
}

/// The fonts that are compiled into the program. All text is measured with them, and PDF files embed them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Font {
    Regular,
    Bold,
}

impl Font {
    pub(crate) fn data(self) -> &'static [u8] {
        match self {
            Self::Regular => dejavu::sans_condensed::regular(),
            Self::Bold => dejavu::sans_condensed::bold(),
        }
    }

    pub(crate) fn face(self) -> &'static Face<'static> {
        static FACES: LazyLock<[Face<'static>; 2]> = LazyLock::new(|| {
            let parse = |font: Font| Face::parse(font.data(), 0).expect("the font is valid");
            [Font::Regular, Font::Bold].map(parse)
        });
        &FACES[self as usize]
    }

    /// The glyph of a letter, or an empty box if the font has none.
    pub(crate) fn glyph(self, letter: char) -> GlyphId {
        self.face().glyph_index(letter).unwrap_or_default()
    }

    /// The width of a letter, as a multiple of the font size.
    pub(crate) fn advance(self, letter: char) -> f32 {
        let advance = self.face().glyph_hor_advance(self.glyph(letter));
        f32::from(advance.unwrap_or(0)) / f32::from(self.face().units_per_em())
    }

    pub(crate) fn width(self, text: &str) -> f64 {
        let advances = text.chars().map(|letter| self.advance(letter));
        FONT_SIZE * f64::from(advances.sum::<f32>())
    }

    pub(crate) fn widest(self, texts: impl IntoIterator<Item = impl AsRef<str>>) -> f64 {
        let widths = texts.into_iter().map(|text| self.width(text.as_ref()));
        widths.fold(0.0, f64::max)
    }

    /// Breaks a text between words into lines of at most `width`.
    pub(crate) fn wrap(self, text: &str, width: f64) -> Vec<String> {
        let mut lines: Vec<String> = Vec::new();
        for word in text.split_whitespace() {
            match lines.last_mut() {
                Some(line) if self.width(&format!("{line} {word}")) <= width => {
                    *line += &format!(" {word}");
                }
                _ if word.len() > LONGEST_WORD => lines.extend(self.cut(word, width)),
                _ => lines.push(word.to_owned()),
            }
        }
        lines
    }

    /// The pieces of a word that is longer than a line, such as a path.
    fn cut(self, word: &str, width: f64) -> Vec<String> {
        let mut pieces: Vec<String> = Vec::new();
        for letter in word.chars() {
            match pieces.last_mut() {
                Some(piece) if self.width(&format!("{piece}{letter}")) <= width => {
                    piece.push(letter)
                }
                _ => pieces.push(letter.into()),
            }
        }
        pieces
    }

    fn style(self, colour: Colour) -> TextStyle<'static> {
        let style = match self {
            Self::Regular => FontStyle::Normal,
            Self::Bold => FontStyle::Bold,
        };
        let size = FONT_SIZE * UNITS_PER_PIXEL * FONT_SIZE_DIVISOR;
        FontDesc::new(FontFamily::SansSerif, size, style).color(&colour.rgb())
    }
}

/// The rectangle between the axes of a chart.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    pub(crate) left: f64,
    pub(crate) right: f64,
    pub(crate) top: f64,
    pub(crate) bottom: f64,
    pub(crate) x: Ruler,
    pub(crate) y: Ruler,
}

impl Frame {
    pub(crate) fn x_of(&self, value: f64) -> f64 {
        self.left + (self.right - self.left) * self.x.fraction(value)
    }

    pub(crate) fn y_of(&self, value: f64) -> f64 {
        self.bottom - (self.bottom - self.top) * self.y.fraction(value)
    }
}

/// Whether a frame has a horizontal axis of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Foot {
    Axis,
    /// It shares the axis of a frame below it.
    Shared,
}

/// A figure that is being drawn.
pub(crate) struct Canvas<'a> {
    area: DrawingArea<SVGBackend<'a>, Shift>,
    width: f64,
}

impl Canvas<'_> {
    /// Draws the grid and the axes, with their labels and titles. A horizontal axis needs [`TICK_LABELS`] below the
    /// frame, and a [`LINE`] more if it has a title.
    pub(crate) fn axes(&self, frame: &Frame, foot: Foot) {
        let below = match foot {
            Foot::Axis => TICK_LABELS,
            Foot::Shared => 0.0,
        };
        let size = (frame.right, frame.bottom - frame.top + below);
        let area = self.area.clone().shrink(at((0.0, frame.top)), at(size));
        let mut chart = drawn(
            ChartBuilder::on(&area)
                .y_label_area_size(units(frame.left))
                .x_label_area_size(units(below))
                .build_cartesian_2d(frame.x.clone(), frame.y.clone()),
        );

        let x_label = |value: &f64| typeset(&(frame.x.axis.label)(*value));
        let y_label = |value: &f64| typeset(&(frame.y.axis.label)(*value));
        let mut mesh = chart.configure_mesh();
        mesh.bold_line_style(GRID.stroke(0.8))
            .axis_style(SOFT.stroke(0.9))
            .set_all_tick_mark_size(units(TICK))
            .label_style(Font::Regular.style(INK))
            .x_label_formatter(&x_label)
            .y_label_formatter(&y_label);
        if !frame.y.axis.title.is_empty() {
            mesh.y_desc(typeset(&frame.y.axis.shown_title()));
        }
        drawn(mesh.draw());

        if foot == Foot::Axis {
            // The title is centred below the frame, as far as the edge of the figure allows.
            let title = frame.x.axis.shown_title();
            let limit = self.width - Font::Regular.width(&title) / 2.0;
            let x = f64::midpoint(frame.left, frame.right).min(limit);
            let y = frame.bottom + TICK_LABELS + LINE / 2.0;
            self.text(&title, (x, y), HPos::Center, Font::Regular, INK);
        }
    }

    /// Draws a line of text whose middle is at the height of `point`.
    pub(crate) fn text(&self, text: &str, point: Point, anchor: HPos, font: Font, colour: Colour) {
        if !text.is_empty() {
            let style = font.style(colour).pos(Pos::new(anchor, VPos::Center));
            drawn(self.area.draw_text(&typeset(text), &style, at(point)));
        }
    }

    /// Draws lines of text at the left edge, from `top` downwards.
    pub(crate) fn paragraph(&self, lines: &[String], top: f64, font: Font, colour: Colour) {
        for (index, line) in lines.iter().enumerate() {
            let y = top + LINE * (index as f64 + 0.5);
            self.text(line, (0.0, y), HPos::Left, font, colour);
        }
    }

    pub(crate) fn line(&self, points: &[Point], colour: Colour, width: f64) {
        let path = PathElement::new(all_at(points), colour.stroke(width));
        drawn(self.area.draw(&path));
    }

    /// Draws a line whose dashes and gaps have the lengths in `pattern`, in turn. An empty pattern gives a solid line.
    pub(crate) fn dashes(&self, points: &[Point], colour: Colour, width: f64, pattern: &[f64]) {
        for dash in dashes_along(points, pattern) {
            self.line(&dash, colour, width);
        }
    }

    pub(crate) fn rectangle(&self, top_left: Point, bottom_right: Point, colour: Colour) {
        let corners = [at(top_left), at(bottom_right)];
        let rectangle = Rectangle::new(corners, colour.rgb().filled());
        drawn(self.area.draw(&rectangle));
    }

    /// Draws the border of a rectangle. It is a line, because plotters ignores the stroke width of a rectangle.
    pub(crate) fn outline(&self, (left, top): Point, (right, bottom): Point, colour: Colour) {
        // The ends meet in the middle of a side, so that all four corners are joined.
        let start = (left, f64::midpoint(top, bottom));
        let corners = [(left, top), (right, top), (right, bottom), (left, bottom)];
        self.line(&[&[start][..], &corners, &[start]].concat(), colour, 0.9);
    }

    pub(crate) fn disc(&self, centre: Point, radius: f64, colour: Colour) {
        let disc = Circle::new(at(centre), units(radius), colour.rgb().filled());
        drawn(self.area.draw(&disc));
    }

    /// Fills a polygon whose corners are given relative to `centre`, in multiples of `radius`.
    pub(crate) fn polygon(&self, centre: Point, corners: &[Point], radius: f64, colour: Colour) {
        let place = |&(x, y): &Point| at((centre.0 + radius * x, centre.1 + radius * y));
        let corners = Vec::from_iter(corners.iter().map(place));
        drawn(
            self.area
                .draw(&Polygon::new(corners, colour.rgb().filled())),
        );
    }
}

/// A finished figure.
#[derive(Debug)]
pub(crate) struct Figure {
    /// The text that screen readers use.
    label: String,
    /// The size with the margin.
    size: (f64, f64),
    /// The SVG after the opening tag.
    content: String,
}

impl Figure {
    pub(crate) fn draw(label: &str, size: (f64, f64), draw: impl FnOnce(&Canvas<'_>)) -> Self {
        let size = (size.0.ceil(), size.1.ceil());
        let (width, height) = at(size);
        let mut svg = String::new();
        let backend =
            SVGBackend::with_string(&mut svg, (width.unsigned_abs(), height.unsigned_abs()));
        let canvas = Canvas {
            area: backend.into_drawing_area(),
            width: size.0,
        };
        draw(&canvas);
        drawn(canvas.area.present());
        drop(canvas);

        // Leave out what each element would repeat, and the line breaks around texts.
        let (_, content) = svg.split_once('\n').unwrap_or_default();
        let content = content
            .replace(" opacity=\"1\"", "")
            .replace(" font-family=\"sans-serif\"", "")
            .replace("\">\n", "\">")
            .replace("\n</text>", "</text>");
        Self {
            label: escape(label),
            size: (size.0 + 2.0 * MARGIN, size.1 + 2.0 * MARGIN),
            content,
        }
    }

    /// The figure with a red warning, if there is one, in a line of its own below all else.
    pub(crate) fn stamped(mut self, warning: Option<&str>) -> Self {
        if let Some((warning, end)) = warning.zip(self.content.rfind("</svg>")) {
            let (x, y) = at((0.0, self.size.1 - 2.0 * MARGIN + FONT_SIZE));
            let size = units(FONT_SIZE);
            let style = format!("font-size=\"{size}\" fill=\"#d00000\" font-weight=\"bold\"");
            self.content.insert_str(
                end,
                &format!("<text x=\"{x}\" y=\"{y}\" {style}>{warning}</text>"),
            );
            self.size.1 += LINE;
        }
        self
    }

    /// An element for a page. It shrinks with the page, and grows only a little.
    pub(crate) fn element(&self) -> String {
        let most = (1.1 * self.size.0).round();
        self.svg(&format!("style=\"max-width:{most}px\""), 0.0)
    }

    /// An element whose text is as large as that of a page, of 15 pixels. Where that does not fit, it shrinks only a little.
    pub(crate) fn legible_element(&self) -> String {
        let (least, width) = (self.size.0, (self.size.0 * 15.0 / FONT_SIZE).round());
        self.svg(
            &format!("style=\"width:{width}px;min-width:{least}px;max-width:100%\""),
            0.0,
        )
    }

    /// An SVG file with a white background.
    pub(crate) fn file(&self) -> String {
        self.file_on("#fff")
    }

    /// An SVG file with a CSS colour as its background.
    pub(crate) fn file_on(&self, background: &str) -> String {
        self.padded_file(background, 0.0)
    }

    /// An SVG file that is light or dark as the reader's system prefers. It has a background of its own, because the
    /// page around it may have the other theme.
    pub(crate) fn card(&self, padding: f64) -> String {
        let rules = |colour: Colour| {
            let (light, dark) = (colour.hex(), colour.dark_hex());
            ["fill", "stroke"].map(|paint| format!("[{paint}=\"{light}\"]{{{paint}:{dark}}}"))
        };
        let used = Colour::all().filter(|colour| self.content.contains(&colour.hex()));
        let rules: String = used.flat_map(rules).collect();
        let style = format!(
            "<style>@media (prefers-color-scheme:dark){{svg{{background:{}!important}}{rules}}}</style>\n</svg>",
            PAPER.dark_hex()
        );
        self.padded_file("#fff", padding).replace("</svg>", &style)
    }

    fn padded_file(&self, background: &str, padding: f64) -> String {
        let (width, height) = (self.size.0 + 2.0 * padding, self.size.1 + 2.0 * padding);
        let attributes = format!(
            "xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" style=\"background:{background}\""
        );
        self.svg(&attributes, padding)
    }

    fn svg(&self, attributes: &str, padding: f64) -> String {
        let Self { label, content, .. } = self;
        let (width, height) = at((self.size.0 + 2.0 * padding, self.size.1 + 2.0 * padding));
        let start = units(-MARGIN - padding);
        format!(
            "<svg {attributes} class=\"figure\" viewBox=\"{start} {start} {width} {height}\" font-family=\"{FAMILIES}\" \
             stroke-linejoin=\"round\" role=\"img\" aria-label=\"{label}\">\n{content}"
        )
    }
}

/// Cuts a line into dashes. The dashed lines of plotters have only one length of dash, which gives too few patterns.
fn dashes_along(points: &[Point], pattern: &[f64]) -> Vec<Vec<Point>> {
    let mut lengths = pattern.iter().copied().cycle();
    let mut remaining = lengths.next().unwrap_or(f64::INFINITY);
    let mut pieces = Vec::new();
    let mut piece = Vec::from_iter(points.first().copied());

    for pair in points.windows(2) {
        let (from, to) = (pair[0], pair[1]);
        let length = (to.0 - from.0).hypot(to.1 - from.1);
        while remaining < length {
            let part = remaining / length;
            let cut = (
                from.0 + part * (to.0 - from.0),
                from.1 + part * (to.1 - from.1),
            );
            piece.push(cut);
            pieces.push(std::mem::replace(&mut piece, vec![cut]));
            remaining += lengths.next().unwrap_or(f64::INFINITY);
        }
        remaining -= length;
        piece.push(to);
    }
    pieces.push(piece);

    // Every second piece is a gap.
    pieces.into_iter().step_by(2).collect()
}

/// The text with the symbol for microseconds in place of the word "us".
fn typeset(text: &str) -> String {
    let words = text.split_inclusive([' ', '(', ')', ',', ';']);
    let word = |word: &str| match word.trim_end_matches([' ', ')', ',', ';']) {
        "us" => word.replacen('u', "\u{b5}", 1),
        _ => word.to_owned(),
    };
    words.map(word).collect()
}

fn drawn<T>(result: Result<T, impl Debug>) -> T {
    result.expect("drawing into a string cannot fail")
}

/// The nearest integer.
#[expect(clippy::cast_possible_truncation, reason = "figures are small")]
pub(crate) fn whole(value: f64) -> i32 {
    value.round() as i32
}

fn units(pixels: f64) -> i32 {
    whole(UNITS_PER_PIXEL * pixels)
}

fn at((x, y): Point) -> (i32, i32) {
    (units(x), units(y))
}

fn all_at(points: &[Point]) -> Vec<(i32, i32)> {
    points.iter().copied().map(at).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_word_us_becomes_a_symbol() {
        assert_eq!(typeset("Time (us)"), "Time (\u{b5}s)");
        assert_eq!(typeset("5 us, plus users"), "5 \u{b5}s, plus users");
    }

    #[test]
    fn dashes_follow_their_pattern_around_corners() {
        let line = [(0.0, 0.0), (8.0, 0.0), (8.0, 8.0)];
        let expected = [
            vec![(0.0, 0.0), (4.0, 0.0)],
            vec![(7.0, 0.0), (8.0, 0.0), (8.0, 1.0)],
            vec![(8.0, 5.0), (8.0, 8.0)],
        ];
        assert_eq!(dashes_along(&line, &[4.0, 3.0, 2.0, 4.0]), expected);
        assert_eq!(dashes_along(&line, &[]), [line]);
    }

    #[test]
    fn text_is_wrapped_by_its_measured_width() {
        let width = Font::Regular.width("iii iii");
        let lines = Font::Regular.wrap("iii iii WWW WWW", width);
        assert_eq!(lines, ["iii iii", "WWW", "WWW"]);
    }

    #[test]
    fn figure_escapes_its_text_and_refers_to_nothing_else() {
        let figure = Figure::draw("a <b>", (50.0, 20.0), |canvas| {
            canvas.paragraph(&["x & y".to_owned()], 0.0, Font::Bold, INK);
        });
        let svg = figure.element();
        assert!(svg.contains("aria-label=\"a &lt;b&gt;\""), "{svg}");
        assert!(
            svg.contains(">x &amp; y<") && !svg.contains("http"),
            "{svg}"
        );
        roxmltree::Document::parse(&figure.file()).unwrap();
    }
}
